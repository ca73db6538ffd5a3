package pebble

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"strings"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/headcodec"
)

// A record is the stored form of the newest version of a key:
//
//	format (1 byte) | incarnation, clock | size of the value | coord.Head | value, if at most inlineBytes
//
// Integers are unsigned varints. Incarnation and clock say when the node stored the record. A larger value is stored
// under a separate key, so that reading the metadata stays cheap. A new format gets a new first byte.
const (
	recordFormat  = 1
	inlineBytes   = 4 << 10
	maxValueBytes = 32 << 20
	maxIDBytes    = 256
)

// record is a decoded record. Its value is loaded if at most inlineBytes, and points into the buffer that was decoded.
type record struct {
	storedVersion
	stored coord.Moment
}

func appendRecord(dst []byte, v *storedVersion, value []byte, now coord.Moment) []byte {
	dst = appendRecordHead(dst, v, now)
	if v.size <= inlineBytes {
		dst = append(dst, value...)
	}
	return dst
}

// appendRecordHead appends the part of a record that precedes the value.
func appendRecordHead(dst []byte, v *storedVersion, now coord.Moment) []byte {
	dst = append(dst, recordFormat)
	dst = binary.AppendUvarint(dst, now.Incarnation)
	dst = binary.AppendUvarint(dst, uint64(now.Clock))
	dst = binary.AppendUvarint(dst, uint64(v.size))
	return headcodec.AppendHead(dst, &v.head)
}

// decodeRecordHead is the inverse of appendRecordHead, and also returns what follows the head.
func decodeRecordHead(b []byte, heads headcodec.Decoder) (r record, rest []byte, err error) {
	if len(b) == 0 || b[0] != recordFormat {
		return r, nil, fmt.Errorf("decode record: %w: unknown format", coord.ErrCorrupt)
	}
	b = b[1:]

	var fields [3]uint64 // The incarnation, the clock, and the size of the value.
	for i := range fields {
		v, n := binary.Uvarint(b)
		if n <= 0 {
			return r, nil, fmt.Errorf("decode record: %w: field %d", coord.ErrCorrupt, i)
		}
		fields[i] = v
		b = b[n:]
	}
	size := fields[2]
	if size > maxValueBytes { // No write stores that much, and the number might not fit in an int.
		return r, nil, fmt.Errorf("decode record: %w: a value of %d bytes", coord.ErrCorrupt, size)
	}
	r.stored = coord.Moment{Incarnation: fields[0], Clock: time.Duration(fields[1])}
	r.size = int(size)
	r.loaded = r.size == 0

	r.head, rest, err = heads.Head(b)
	return r, rest, err
}

// decodeRecord is the inverse of appendRecord. The result's value points into b.
func decodeRecord(b []byte, intern func([]byte) string) (record, error) {
	r, b, err := decodeRecordHead(b, headcodec.Decoder{Intern: intern})
	if err != nil {
		return r, err
	}
	r.loaded = r.size <= inlineBytes

	// The rest is the whole value, or nothing if the value is stored under a separate key.
	inline := 0
	if r.loaded {
		inline = r.size
	}
	if len(b) != inline {
		return r, fmt.Errorf("decode record: %w: %d bytes of a value of %d", coord.ErrCorrupt, len(b), r.size)
	}
	if inline > 0 { // An empty value stays nil.
		r.value = b
	}
	return r, nil
}

// checkVersion returns an error if a version cannot be stored and decoded again.
func checkVersion(v *coord.Version) error {
	// Only Paxos sets a lock. It may also propose an expired value again, under a ballot that is later than the expiry.
	conditional := v.History != nil

	switch {
	case v.Timestamp <= 0:
		return errors.New("the version has no timestamp")
	case !validID(v.Writer.ID):
		return errors.New("the version's writer has no valid id")
	case len(v.Clock) > coord.MaxClockEntries:
		return fmt.Errorf("the version's clock has %d entries, at most %d are accepted",
			len(v.Clock), coord.MaxClockEntries)
	case len(v.Value) > maxValueBytes:
		return fmt.Errorf("the value has %d bytes, at most %d are accepted", len(v.Value), maxValueBytes)
	case v.Tombstone && len(v.Value) > 0:
		return errors.New("the version is a tombstone with a value")
	case !v.Type.Known() || (v.Tombstone && v.Type != coord.TypeString):
		return errors.New("the version has an unknown type, or is a tombstone with a type")
	case v.Stripped && (v.Expires == 0 || len(v.Value) > 0):
		return errors.New("the version is stripped, but has a value or no expiry")
	case v.Lock != nil && (!conditional || !validLock(v.Lock)):
		return errors.New("the version's lock is malformed")
	case v.Expires != 0 && (v.Tombstone || (v.Expires <= v.Timestamp && !conditional)):
		return errors.New("the version expires before it was written, or is a tombstone that expires")
	}

	for i, e := range v.Clock {
		sorted := i == 0 || v.Clock[i-1].ID < e.ID
		age := v.Timestamp - e.Updated // The encoding has no sign for the age or the counter.
		if !validID(e.ID) || !sorted || e.Counter < 0 || age < 0 {
			return fmt.Errorf("entry %d of the version's clock is malformed", i)
		}
	}
	return nil
}

func validLock(lock *coord.Lock) bool {
	return lock.Since > 0 && lock.Record != "" && len(lock.Record) <= coord.MaxRecordNameBytes
}

func validID(id string) bool { return id != "" && len(id) <= maxIDBytes }

// maxInterned limits the strings of an internTable. Further strings are copied on each use.
const maxInterned = 512

// internTable shares one copy of frequent strings, such as the IDs of coordinators and the names of keyspaces.
type internTable struct {
	known atomic.Pointer[map[string]string] // The map is replaced and never changed, so lookups need no lock.
}

func newInternTable() *internTable {
	t := new(internTable)
	t.known.Store(&map[string]string{})
	return t
}

func (t *internTable) bytes(b []byte) string {
	if s, ok := (*t.known.Load())[string(b)]; ok {
		return s
	}
	return t.add(string(b))
}

// string returns an equal string that does not keep the memory of s alive.
func (t *internTable) string(s string) string {
	if known, ok := (*t.known.Load())[s]; ok {
		return known
	}
	return t.add(strings.Clone(s))
}

// add remembers s. If a concurrent call replaces the map first, a later use of s adds it.
func (t *internTable) add(s string) string {
	if known := t.known.Load(); len(*known) < maxInterned {
		next := maps.Clone(*known)
		next[s] = s
		t.known.CompareAndSwap(known, &next)
	}
	return s
}
