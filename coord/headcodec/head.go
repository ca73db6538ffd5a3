// Package headcodec encodes coord.Head, the metadata of a version, for disks, backups and messages.
package headcodec

import (
	"encoding/binary"
	"fmt"
	"math"
	"slices"

	"github.com/pairdb/coordinator/coord"
)

// A coord.Head has the following binary form:
//
//	format (1 byte, 1) | flags (1 byte) | timestamp | writer id | incarnation |
//	number of clock entries | per entry: id, counter, updated | history, with flagHistory |
//	expires - timestamp, with flagExpires | lock, with flagLock
//
// A history is
//
//	part | timestamp of the newest plain write, or 0 | writer id and incarnation of a plain write |
//	number of updates | per update: timestamp, hash of the writer (4 bytes)
//
// A lock is
//
//	transaction (16 bytes) | since | name of the record
//
// The three highest bits of the flags are the value type. A head with a history stores expires as an absolute time,
// because expires may then be before the timestamp.
//
// Integers are unsigned varints. A string is a varint length followed by the bytes. Updated is stored as
// timestamp - updated, which is small, and never negative for a clock made by coord.Clock.With.
const (
	headFormat    = 1
	flagTombstone = 1 << 0
	flagExpires   = 1 << 1
	flagHistory   = 1 << 2
	flagStripped  = 1 << 3 // flagStripped marks a version whose expired value was dropped, and requires flagExpires.
	flagLock      = 1 << 4 // flagLock marks a version that a transaction has locked, and requires flagHistory.
	typeShift     = 5
)

// AppendHead appends the binary form of h to dst. The head must not be zero.
func AppendHead(dst []byte, h *coord.Head) []byte {
	flags := byte(h.Type) << typeShift
	if h.Tombstone {
		flags |= flagTombstone
	}
	if h.Expires != 0 {
		flags |= flagExpires
	}
	if h.History != nil {
		flags |= flagHistory
	}
	if h.Stripped {
		flags |= flagStripped
	}
	if h.Lock != nil {
		flags |= flagLock
	}
	dst = append(dst, headFormat, flags)
	dst = binary.AppendUvarint(dst, uint64(h.Timestamp))
	dst = appendString(dst, h.Writer.ID)
	dst = binary.AppendUvarint(dst, h.Writer.Incarnation)
	dst = binary.AppendUvarint(dst, uint64(len(h.Clock)))
	for _, e := range h.Clock {
		dst = appendString(dst, e.ID)
		dst = binary.AppendUvarint(dst, uint64(e.Counter))
		dst = binary.AppendUvarint(dst, uint64(h.Timestamp-e.Updated))
	}
	if h.History != nil {
		dst = AppendHistory(dst, h.History)
		if h.Expires != 0 {
			dst = binary.AppendUvarint(dst, uint64(h.Expires))
		}
	} else if h.Expires != 0 {
		dst = binary.AppendUvarint(dst, uint64(h.Expires-h.Timestamp))
	}
	if h.Lock != nil {
		dst = AppendLock(dst, h.Lock)
	}
	return dst
}

// AppendLock appends the binary form of l to dst.
func AppendLock(dst []byte, l *coord.Lock) []byte {
	return appendString(binary.AppendUvarint(append(dst, l.ID[:]...), uint64(l.Since)), l.Record)
}

// AppendHistory appends the binary form of h to dst.
func AppendHistory(dst []byte, h *coord.History) []byte {
	dst = binary.AppendUvarint(dst, uint64(h.Part))
	dst = binary.AppendUvarint(dst, uint64(h.Plain.Timestamp))
	if h.Plain.Timestamp != 0 {
		dst = appendString(dst, h.Plain.Writer.ID)
		dst = binary.AppendUvarint(dst, h.Plain.Writer.Incarnation)
	}
	dst = binary.AppendUvarint(dst, uint64(len(h.Updates)))
	for _, e := range h.Updates {
		dst = binary.AppendUvarint(dst, uint64(e.Timestamp))
		dst = binary.BigEndian.AppendUint32(dst, e.Writer)
	}
	return dst
}

func appendString(dst []byte, s string) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(s)))
	return append(dst, s...)
}

// DecodeHead decodes a head from the front of b and returns the remaining bytes. The head does not refer to b.
// A non-nil intern converts coordinator ids to strings, so that a reader of many heads can share the few ids.
func DecodeHead(b []byte, intern func([]byte) string) (h coord.Head, rest []byte, err error) {
	return Decoder{Intern: intern}.Head(b)
}

// Decoder decodes heads with options. The zero Decoder is ready.
type Decoder struct {
	Intern func([]byte) string // Intern is as in DecodeHead.
	// Brief leaves out what a listing does not need: the vector clock, and all of a history's updates but the newest.
	Brief bool
}

// Head is like DecodeHead.
func (o Decoder) Head(b []byte) (h coord.Head, rest []byte, err error) {
	intern := o.Intern
	if intern == nil {
		intern = func(b []byte) string { return string(b) }
	}
	if len(b) < 2 {
		return coord.Head{}, nil, fmt.Errorf("decode version: %w: %d bytes", coord.ErrCorrupt, len(b))
	}
	h.Type = coord.ValueType(b[1] >> typeShift)
	if b[0] != headFormat || !h.Type.Known() {
		return coord.Head{}, nil, fmt.Errorf("decode version: %w: format %d, flags %#x; this release knows format %d",
			coord.ErrCorrupt, b[0], b[1], headFormat)
	}
	d := decoder{rest: b[2:], intern: intern, brief: o.Brief}
	h.Tombstone = b[1]&flagTombstone != 0
	if h.Tombstone && h.Type != coord.TypeString {
		d.fail("tombstone with a type")
	}
	h.Timestamp = d.int63("timestamp")
	h.Writer.ID = d.id("writer")
	h.Writer.Incarnation = d.uvarint("incarnation")
	if d.brief {
		d.skipClock()
	} else {
		h.Clock = d.clock(h.Timestamp)
	}
	if b[1]&flagHistory != 0 {
		h.History = d.history(h.Timestamp)
	}
	if b[1]&flagExpires != 0 && h.History != nil {
		h.Expires = d.int63("expiry")
		if h.Expires == 0 || h.Tombstone {
			d.fail("expiry")
		}
	} else if b[1]&flagExpires != 0 {
		ttl := d.int63("expiry")
		if ttl == 0 || ttl > math.MaxInt64-h.Timestamp || h.Tombstone {
			d.fail("expiry")
		}
		h.Expires = h.Timestamp + ttl
	}
	h.Stripped = b[1]&flagStripped != 0
	if h.Stripped && h.Expires == 0 {
		d.fail("stripped without an expiry")
	}
	if b[1]&flagLock != 0 {
		h.Lock = d.lock()
		if h.History == nil {
			d.fail("lock without a history")
		}
	}
	if d.err == nil && !h.Exists() {
		d.fail("timestamp")
	}
	if d.err != nil {
		return coord.Head{}, nil, d.err
	}
	return h, d.rest, nil
}

// decoder reads the fields of a head, and remembers the first error.
type decoder struct {
	rest   []byte
	intern func([]byte) string
	brief  bool
	err    error
}

func (d *decoder) fail(field string) {
	if d.err == nil {
		d.err = fmt.Errorf("decode version: %w: %s", coord.ErrCorrupt, field)
	}
}

func (d *decoder) uvarint(field string) uint64 {
	v, n := binary.Uvarint(d.rest)
	if n <= 0 {
		d.fail(field)
		d.rest = nil
		return 0
	}
	d.rest = d.rest[n:]
	return v
}

func (d *decoder) int63(field string) int64 {
	v := d.uvarint(field)
	if v > math.MaxInt64 {
		d.fail(field)
		return 0
	}
	return int64(v)
}

// clockSize decodes the number of entries of a vector clock. The result is 0 after an error.
func (d *decoder) clockSize() int {
	entries := d.uvarint("clock size")
	if entries > coord.MaxClockEntries {
		d.fail("clock size")
	}
	if d.err != nil {
		return 0
	}
	return int(entries)
}

// clock decodes the vector clock of a version with the given timestamp.
func (d *decoder) clock(timestamp int64) coord.Clock {
	entries := d.clockSize()
	if entries == 0 {
		return nil
	}
	clock := make(coord.Clock, entries)
	for i := range clock {
		e := &clock[i]
		e.ID = d.id("clock entry")
		e.Counter = d.int63("clock counter")
		e.Updated = timestamp - d.int63("clock age")
		if i > 0 && clock[i-1].ID >= e.ID {
			d.fail("clock order")
		}
	}
	return clock
}

func (d *decoder) skipClock() {
	for range d.clockSize() {
		d.idBytes("clock entry")
		d.uvarint("clock counter")
		d.uvarint("clock age")
	}
}

// Interner shares the few coordinator ids among the heads of one page. The zero value is ready.
// An Interner is not safe for concurrent use.
type Interner struct {
	ids  [8]string
	next int // next counts the ids that were added. Each replaces the oldest one.
}

// Intern returns id as a string, and allocates only for an id that it has not seen recently.
func (t *Interner) Intern(id []byte) string {
	for _, known := range &t.ids {
		if known == string(id) {
			return known
		}
	}
	added := string(id)
	t.ids[t.next%len(t.ids)] = added
	t.next++
	return added
}

// DecodeHistory decodes the list of recent changes that led to a conditional version with the given timestamp.
func DecodeHistory(b []byte, timestamp int64, intern func([]byte) string) (*coord.History, error) {
	d := decoder{rest: b, intern: intern}
	h := d.history(timestamp)
	if d.err == nil && len(d.rest) > 0 {
		d.fail("history")
	}
	return h, d.err
}

// history decodes a history, and rejects entries that are later than the version's timestamp.
func (d *decoder) history(timestamp int64) *coord.History {
	h := new(coord.History)
	part := d.uvarint("part")
	h.Part = uint32(part)
	h.Plain.Timestamp = d.int63("plain write")
	if h.Plain.Timestamp != 0 {
		h.Plain.Writer = coord.Writer{
			ID: d.id("writer of the plain write"), Incarnation: d.uvarint("incarnation of the plain write"),
		}
	}
	updates := d.uvarint("number of updates")
	if part > math.MaxUint32 || updates > coord.MaxUpdates || h.Plain.Timestamp > timestamp {
		d.fail("history")
	}
	if d.err != nil {
		return nil
	}

	kept := int(updates)
	if d.brief {
		kept = min(kept, 1)
	}
	h.Updates = slices.Grow(h.Updates, kept)
	for range updates {
		e := coord.UpdateID{Timestamp: d.int63("update")}
		if len(d.rest) < 4 || e.Timestamp == 0 || e.Timestamp > timestamp {
			d.fail("update")
			return nil
		}
		e.Writer = binary.BigEndian.Uint32(d.rest)
		d.rest = d.rest[4:]
		if len(h.Updates) < kept {
			h.Updates = append(h.Updates, e)
		}
	}
	return h
}

// DecodeLock decodes a transaction's lock on a key. The result shares no memory with b.
func DecodeLock(b []byte) (*coord.Lock, error) {
	d := decoder{rest: b}
	l := d.lock()
	if len(d.rest) > 0 {
		d.fail("lock")
	}
	return l, d.err
}

func (d *decoder) lock() *coord.Lock {
	l := new(coord.Lock)
	d.rest = d.rest[copy(l.ID[:], d.rest):]
	l.Since = coord.Since(d.int63("lock"))
	size := d.uvarint("record of the lock")
	if l.Since == 0 || size == 0 || size > min(coord.MaxRecordNameBytes, uint64(len(d.rest))) {
		d.fail("lock")
		return nil
	}
	l.Record = string(d.rest[:size])
	d.rest = d.rest[size:]
	return l
}

func (d *decoder) id(field string) string {
	id := d.idBytes(field)
	if id == nil {
		return ""
	}
	return d.intern(id)
}

// idBytes returns an id as a part of the input, or nil after an error.
func (d *decoder) idBytes(field string) []byte {
	size := d.uvarint(field)
	if size == 0 || size > coord.MaxIDBytes || size > uint64(len(d.rest)) {
		d.fail(field)
		return nil
	}
	id := d.rest[:size]
	d.rest = d.rest[size:]
	return id
}
