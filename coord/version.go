package coord

import (
	"cmp"
	"fmt"
	"time"
)

// Writer identifies the coordinator process that issued a version. The metadata store increments the incarnation
// at every start, so no pair of timestamp and writer is ever issued twice, even after a crash.
type Writer struct {
	ID          string
	Incarnation uint64
}

func (w Writer) compare(x Writer) int {
	if order := cmp.Compare(w.ID, x.ID); order != 0 {
		return order
	}
	return cmp.Compare(w.Incarnation, x.Incarnation)
}

// ValueType says how to read the bytes of a value. The engine stores the type, but never interprets values.
type ValueType uint8

// An unconditional write stores a string. Package collection has the format of the other types.
const (
	TypeString ValueType = iota
	TypeHash
	TypeSet
	TypeSortedSet
	TypeList
)

// Known reports whether t is a declared ValueType.
func (t ValueType) Known() bool { return t <= TypeList }

// String returns the name that Redis has for the type.
func (t ValueType) String() string {
	if names := [...]string{"string", "hash", "set", "zset", "list"}; int(t) < len(names) {
		return names[t]
	}
	return fmt.Sprintf("type %d", t)
}

// Head is a version without the value. Timestamp and Writer identify the version, and Clock shows which writes the
// version descends from. The zero Head represents a key that was never written, and is less than every other Head.
type Head struct {
	// Timestamp is a reading of the writer's hybrid logical clock, in nanoseconds since 1970: the writer's wall
	// clock, or just above every timestamp that the writer had seen.
	Timestamp int64
	Writer    Writer
	Clock     Clock
	Tombstone bool
	Type      ValueType // Type is TypeString for a tombstone.
	// Stripped is set if a replica has dropped the bytes of this expired value (see StripRequest and Version.Ended).
	// Stripped describes one copy, and is no part of the version's identity. Nor does it make the expiry final: another
	// replica may hold an extension (see Call.Undecided).
	Stripped bool
	// Expires is when the value ends, in nanoseconds since 1970, or 0 for no expiry. The expiry is part of the
	// version, so that all replicas agree.
	Expires int64
	// History is set for versions from conditional changes, and for other versions whose Expires is before Timestamp.
	History *History
	// Lock is set while a transaction may change the key. A version with a Lock always has a History.
	Lock *Lock
}

// Version is a written value or a deletion. Nobody may change Value. Value is empty for a tombstone and if the
// expired bytes were dropped (Stripped), and a live value may be empty too.
type Version struct {
	Head
	Value []byte
}

// Exists reports whether there is a version, which may be a tombstone.
func (h *Head) Exists() bool { return h.Timestamp != 0 }

// HasValue reports whether the version is a value that is not Stripped. The result depends on no clock.
func (h *Head) HasValue() bool { return h.Exists() && !h.Tombstone && !h.Stripped }

// Live reports whether the version is a value that has not expired by now.
func (h *Head) Live(now time.Time) bool { return h.Exists() && !h.Tombstone && !h.Expired(now) }

// Expired reports whether the value has expired by now. If a replica has already dropped the expired bytes
// (Stripped), the result is true whatever the time.
func (h *Head) Expired(now time.Time) bool {
	return h.Expires != 0 && (h.Stripped || now.UnixNano() >= h.Expires)
}

// Ended returns a version with an expiry as it is proposed again to store that the value has expired: without the
// value, and so expired by every clock. Expires is lower by a nanosecond. Otherwise a replica that has the value would
// take the result for a stripped copy of it, and keep the value.
func (v *Version) Ended() Version {
	ended := Version{Head: v.Head}
	ended.Stripped = true
	ended.Expires--
	return ended
}

// maxEndedAhead is above the difference of any two coordinators' clocks, unless one has jumped.
const maxEndedAhead = 5 * time.Second

// EndedAhead returns the expiry of a value that was ended by a clock which is ahead of now, or else 0. Whoever sees
// that the value has expired must take the result for the present, or would find others with the same expiry live.
func (h *Head) EndedAhead(now time.Time) int64 {
	expiry := h.Expires + 1
	if lead := time.Duration(expiry - now.UnixNano()); h.Stripped && lead > 0 && lead < maxEndedAhead {
		return expiry
	}
	return 0
}

// TakeValue gives v the value of another copy of the same version. The Stripped flag is copied too, so that a
// value whose expired bytes were dropped does not pass for an empty value.
func (v *Version) TakeValue(from *Version) {
	v.Value = from.Value
	v.Stripped = from.Stripped
}

// Compare orders versions totally, by (timestamp, writer). The higher version wins on every replica, in any order
// of arrival. A new timestamp exceeds every timestamp that the writer has seen, so the order respects causality.
func (h *Head) Compare(x *Head) int {
	if order := cmp.Compare(h.Timestamp, x.Timestamp); order != 0 {
		return order
	}
	return h.Writer.compare(x.Writer)
}

// UpdatedAt returns when the value was changed last, by the clock of the writer.
func (h *Head) UpdatedAt() time.Time {
	if h.History == nil {
		return time.Unix(0, h.Timestamp)
	}
	return time.Unix(0, h.Change().Timestamp)
}

// String formats the head as in 17@c1/2{c1:4}, followed by a dagger for a
// tombstone, and by the word locked.
func (h *Head) String() string {
	if !h.Exists() {
		return "absent"
	}
	suffix := ""
	if h.Tombstone {
		suffix = "†"
	}
	if h.Lock != nil {
		suffix += " locked"
	}
	return fmt.Sprintf("%d@%s/%d%s%s", h.Timestamp, h.Writer.ID, h.Writer.Incarnation, h.Clock, suffix)
}
