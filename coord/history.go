package coord

import (
	"cmp"
	"errors"
	"slices"
	"strconv"
	"strings"
)

// Ballot is a Paxos proposal number, which identifies one attempt to change a key. The ballot becomes the timestamp
// and writer of the proposed version, so ballots and versions share one order.
type Ballot struct {
	Timestamp int64
	Writer    Writer
}

// Compare orders ballots in the same way as Head.Compare orders versions.
func (b Ballot) Compare(x Ballot) int {
	return cmp.Or(cmp.Compare(b.Timestamp, x.Timestamp), b.Writer.compare(x.Writer))
}

// Ballot returns the identity of a version.
func (h *Head) Ballot() Ballot { return Ballot{h.Timestamp, h.Writer} }

// MaxUpdates is the maximum number of changes in a History.
const MaxUpdates = 8

// History lists the recent changes that led to a conditional version, so that a proposer can tell whether an earlier
// attempt took effect. A plain (unconditional) version needs no History. A History is immutable.
type History struct {
	// Plain is the ballot of the key's newest unconditional write, or zero if there was none.
	Plain Ballot
	// Updates are the last MaxUpdates conditional changes since Plain, newest first. A version without Updates is
	// the unconditional write, proposed again under another ballot.
	Updates []UpdateID
	// Part is the index of the newest change within a batch of changes that were proposed under one ballot.
	Part uint32
}

// Follows reports whether the newest change is a conditional one that has directly replaced an earlier change.
// h may be nil.
func (h *History) Follows(earlier ChangeID) bool {
	if h == nil || len(h.Updates) == 0 || h.Part != 0 {
		return false
	}
	before := Head{History: &History{Plain: h.Plain, Updates: h.Updates[1:], Part: earlier.Part}}
	return before.Change() == earlier
}

// UpdateID is the ballot of a conditional change, with the writer shortened to a hash.
type UpdateID struct {
	Timestamp int64
	Writer    uint32
}

func (b Ballot) updateID() UpdateID { return UpdateID{b.Timestamp, b.Writer.hash()} }

// hash returns the 32-bit FNV-1a hash of a writer.
func (w Writer) hash() uint32 {
	h := uint32(2166136261)
	for i := range w.ID {
		h = (h ^ uint32(w.ID[i])) * 16777619
	}
	for n := w.Incarnation; n != 0; n >>= 8 {
		h = (h ^ uint32(n&0xff)) * 16777619
	}
	return h
}

// plain returns the ballot of the key's newest unconditional write as of version h, and the conditional changes since.
func (h *Head) plain() (Ballot, []UpdateID) {
	if h.History == nil {
		return h.Ballot(), nil
	}
	return h.History.Plain, h.History.Updates
}

// LastUnconditional returns the ballot of the key's newest unconditional write as of version h.
func (h *Head) LastUnconditional() Ballot {
	plain, _ := h.plain()
	return plain
}

// SkipsChange reports whether the value may have had another content between an earlier version and h.
func (h *Head) SkipsChange(earlier *Head) bool {
	plain, updates := h.plain()
	earlierPlain, earlierUpdates := earlier.plain()
	since := len(updates)
	if len(earlierUpdates) > 0 {
		since = slices.Index(updates, earlierUpdates[0])
	}
	return plain != earlierPlain || since < 0 || since > 1
}

// Conditional reports whether a version comes from a conditional operation. A History alone does not tell, because
// an unconditional write whose Expires is before Timestamp has a History too.
func (h *Head) Conditional() bool { return h.History != nil && h.History.Plain != h.Ballot() }

// Changed returns the history of a version that replaces h by a conditional change
// under a ballot. Part is the index of the change within the ballot's batch.
func (h *Head) Changed(b Ballot, part uint32) *History {
	plain, updates := h.plain()
	updates = append([]UpdateID{b.updateID()}, updates...)
	return &History{Plain: plain, Updates: updates[:min(len(updates), MaxUpdates)], Part: part}
}

// Repeated returns the history of a version that proposes the content of h again under another ballot.
func (h *Head) Repeated() *History {
	if h.History != nil {
		return h.History
	}
	return &History{Plain: h.Ballot()}
}

// Origin returns the timestamp of the ballot under which the content of h took effect, or 0 if the key was never
// written. Only Origin orders the changes of a key. Timestamp also rises when the same content is proposed again,
// and Change does not rise when an unconditional write that a Paxos promise has delayed takes effect later.
func (h *Head) Origin() int64 {
	plain, _ := h.plain()
	origin := max(plain.Timestamp, h.Change().Timestamp)
	for _, e := range h.Clock {
		origin = max(origin, e.Updated)
	}
	return min(origin, h.Timestamp)
}

// Fate is what a later version of a key shows about whether an earlier attempt to change the key took effect.
type Fate uint8

const (
	// FateUnknown means that the version's History does not reach back to the attempt.
	FateUnknown Fate = iota
	// FateApplied means that the attempt took effect.
	FateApplied
	// FateLost means that the attempt has not taken effect. The attempt can still take effect until a version with
	// a higher ballot is committed.
	FateLost
)

// Fate returns what h shows about an attempt to store a version. The head h must come from a quorum that has
// promised a higher ballot than the attempt's ballot.
func (h *Head) Fate(attempt *Head) Fate {
	plain, updates := h.plain()
	base, own := attempt.plain()
	if len(own) == 0 {
		// The attempt is an unconditional write with the ballot base, and plain is the last unconditional write that
		// the stored version descends from. If plain is later, the attempt counts as applied and then overwritten.
		if plain.Compare(base) >= 0 {
			return FateApplied
		}
		return FateLost
	}
	switch {
	case slices.Contains(updates, own[0]):
		return FateApplied
	case plain != base:
		return FateUnknown
	case len(own) > 1 && !slices.Contains(updates, own[1]), len(own) == 1 && len(updates) == MaxUpdates:
		return FateUnknown // h's History is too short to show the change that the attempt was based on.
	}
	return FateLost
}

// ChangeID identifies a change of a key for clients, and stays the same when the value is proposed again under
// another ballot. The zero ChangeID means that the key was never written.
type ChangeID struct {
	Timestamp int64
	Writer    uint32 // Writer is a hash of the ballot's writer.
	Part      uint32 // Part tells apart changes that were proposed together under one ballot.
}

// NoChange returns what a client gets as the version of a write that has none, such as the deletion of a key that was
// never written. It matches no key. The zero ChangeID would make the next conditional write unconditional.
func NoChange() ChangeID { return ChangeID{Timestamp: 1, Part: 1} }

// Change returns the id of the last change of the key's value that the version contains.
func (h *Head) Change() ChangeID {
	switch plain, updates := h.plain(); {
	case len(updates) > 0:
		return ChangeID{updates[0].Timestamp, updates[0].Writer, h.History.Part}
	case plain.Timestamp == 0:
		return ChangeID{}
	default:
		return ChangeID{plain.Timestamp, plain.Writer.hash(), 0}
	}
}

// String returns the form that clients receive: printable ASCII without quotes, at
// most 64 bytes. The zero ChangeID gives the empty string.
func (c ChangeID) String() string { return string(c.Append(make([]byte, 0, 48))) }

// Append appends the text that String returns to b.
func (c ChangeID) Append(b []byte) []byte {
	if c == (ChangeID{}) {
		return b
	}
	b = strconv.AppendInt(b, c.Timestamp, 36)
	b = strconv.AppendUint(append(b, '-'), uint64(c.Writer), 36)
	if c.Part != 0 {
		b = strconv.AppendUint(append(b, '-'), uint64(c.Part), 36)
	}
	return b
}

var errChangeID = errors.New("it is not a version that was returned for a key")

// ParseChangeID reads what String returns.
func ParseChangeID(s string) (c ChangeID, err error) {
	fields := strings.Split(s, "-")
	if len(fields) != 2 && len(fields) != 3 {
		return ChangeID{}, errChangeID
	}
	var numbers [3]uint64
	for i, field := range fields {
		if numbers[i], err = strconv.ParseUint(field, 36, [...]int{63, 32, 32}[i]); err != nil {
			return ChangeID{}, errChangeID
		}
	}
	c = ChangeID{int64(numbers[0]), uint32(numbers[1]), uint32(numbers[2])}
	if c.String() != s {
		return ChangeID{}, errChangeID
	}
	return c, nil
}
