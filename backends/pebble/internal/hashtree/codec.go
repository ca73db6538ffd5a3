package hashtree

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math/bits"
	"unique"

	"github.com/pairdb/coordinator/backends/pebble/internal/expiry"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// A record of the log is a sequence of operations. Each is one of the following bytes, and then its arguments.
// Numbers are signed varints, and tokens and checksums have 8 bytes. A name is its length and its bytes,
// or the length -1 for the record's previous name.
const (
	opBegin  = 1 // Limits.MaxEntries, bits of the grid: begins a checkpoint, and zeroes the sizes and totals.
	opEnd    = 2 // size of the checkpoint: ends a checkpoint.
	opCutoff = 3 // time, token, keyspace, key: sets the cutoff.
	opTotals = 4 // the numbers of Totals: adds to the totals.
	opSize   = 5 // keyspace, the numbers of coord.Usage: adds to a size.
	opDelta  = 6 // token, keyspace, keys, checksum, bytes: adds to a leaf.
	opLeaves = 7 // last token, count, and each leaf's offset, count and entries: replaces leaves.
	opCuts   = 8 // count, tokens: divides empty leaves.
)

var (
	errMalformed = fmt.Errorf("%w: a record of the log is malformed", coord.ErrCorrupt)
	errTooLarge  = errors.New("the log was written with more than twice the memory")
)

func numbersOfTotals(t *Totals) [4]*int64 {
	return [...]*int64{&t.Keys, &t.Bytes, &t.Receipts, &t.Internal}
}

func numbersOfUsage(u *coord.Usage) [7]*int64 {
	return [...]*int64{
		&u.Live, &u.LeasesAndReceipts, &u.Tombstones, &u.Transient, &u.Leases, &u.EndedLeases, &u.Stamped,
	}
}

// encoder builds one record.
type encoder struct {
	bytes    []byte
	lastName string
}

func (e *encoder) op(op byte)     { e.bytes = append(e.bytes, op) }
func (e *encoder) number(n int64) { e.bytes = binary.AppendVarint(e.bytes, n) }
func (e *encoder) word(w uint64)  { e.bytes = binary.BigEndian.AppendUint64(e.bytes, w) }

func (e *encoder) name(name string) {
	if name == e.lastName {
		e.number(-1)
		return
	}
	e.number(int64(len(name)))
	e.bytes = append(e.bytes, name...)
	e.lastName = name
}

// begin writes the start of a checkpoint, with everything but the leaves.
func (e *encoder) begin(c *counts) {
	e.op(opBegin)
	e.number(int64(c.limits.MaxEntries))
	e.number(int64(c.bits))
	e.cutoff(c.cutoff)
	e.totals(c.totals)
	e.sizes(c.sizes)
}

func (e *encoder) end(checkpointBytes int64) {
	e.op(opEnd)
	e.number(checkpointBytes)
}

func (e *encoder) cutoff(p expiry.Position) {
	e.op(opCutoff)
	e.number(p.At)
	e.word(uint64(p.Key.Token))
	e.name(p.Key.Keyspace)
	e.name(p.Key.Key)
}

func (e *encoder) totals(t Totals) {
	if t == (Totals{}) {
		return
	}
	e.op(opTotals)
	for _, n := range numbersOfTotals(&t) {
		e.number(*n)
	}
}

func (e *encoder) sizes(all sizes) {
	for keyspace, size := range all {
		e.size(keyspace, *size)
	}
}

func (e *encoder) size(keyspace string, size coord.Usage) {
	if size == (coord.Usage{}) {
		return
	}
	e.op(opSize)
	e.name(keyspace)
	for _, n := range numbersOfUsage(&size) {
		e.number(*n)
	}
}

func (e *encoder) delta(key *coord.Position, keys int64, sum uint64, bytes int64) {
	if keys == 0 && sum == 0 && bytes == 0 {
		return
	}
	e.op(opDelta)
	e.word(uint64(key.Token))
	e.entry(key.Keyspace, keys, sum, bytes)
}

func (e *encoder) entry(keyspace string, keys int64, sum uint64, bytes int64) {
	e.name(keyspace)
	e.number(keys)
	e.word(sum)
	e.number(bytes)
}

func (e *encoder) leaves(leaves []leaf, last ring.Token) {
	e.op(opLeaves)
	e.word(uint64(last))
	e.number(int64(len(leaves)))

	var previous ring.Token
	for _, leaf := range leaves {
		// On the grid, the offset from the previous leaf is a large power of two. Reversed, it is a short varint.
		e.number(int64(bits.Reverse64(uint64(leaf.first - previous))))
		previous = leaf.first
		e.number(int64(len(leaf.entries)))
		for _, entry := range leaf.entries {
			e.entry(entry.keyspace.Value(), entry.keys, entry.sum, entry.bytes)
		}
	}
}

func (e *encoder) cuts(tokens []ring.Token) {
	e.op(opCuts)
	e.number(int64(len(tokens)))
	for _, token := range tokens {
		e.word(uint64(token))
	}
}

// decoder replays records. After an error, its counts are meaningless.
type decoder struct {
	counts          counts
	begun           bool
	checkpointBytes int64

	rest     []byte // rest is the unread part of the current record.
	lastName string
	err      error
}

// require records that the record is malformed unless a condition holds.
func (d *decoder) require(holds bool) {
	if !holds {
		d.err = errMalformed
		d.rest = nil
	}
}

func (d *decoder) number() int64 {
	n, size := binary.Varint(d.rest)
	d.rest = d.rest[max(size, 0):]
	d.require(size > 0)
	return n
}

// length checks a number of elements that are still to be read, and returns it, or 0 after an error.
func (d *decoder) length(n int64) int {
	d.require(n >= 0 && n <= int64(len(d.rest)))
	if d.err != nil {
		return 0
	}
	return int(n)
}

func (d *decoder) take(n int64) []byte {
	size := d.length(n)
	taken := d.rest[:size]
	d.rest = d.rest[size:]
	return taken
}

func (d *decoder) word() uint64 {
	var word [8]byte
	copy(word[:], d.take(8))
	return binary.BigEndian.Uint64(word[:])
}

func (d *decoder) token() ring.Token { return ring.Token(d.word()) }

func (d *decoder) name() string {
	if n := d.number(); n != -1 {
		d.lastName = string(d.take(n))
	}
	return d.lastName
}

// replay applies the operations of one record.
func (d *decoder) replay(record []byte) error {
	c := &d.counts
	d.rest = record
	d.lastName = ""
	for len(d.rest) > 0 && d.err == nil {
		switch d.take(1)[0] {
		case opBegin:
			d.begin()
		case opEnd:
			d.checkpointBytes = d.number()
		case opCutoff:
			c.cutoff.At = d.number()
			c.cutoff.Key = coord.Position{Token: d.token(), Keyspace: d.name(), Key: d.name()}
		case opTotals:
			for _, n := range numbersOfTotals(&c.totals) {
				*n += d.number()
			}
		case opSize:
			d.size()
		case opDelta:
			c.add(d.token(), d.name(), d.number(), d.word(), d.number())
		case opLeaves:
			d.leaves()
		case opCuts:
			d.cuts()
		default:
			return errMalformed
		}
	}
	d.require(d.begun) // The first record of a log begins a checkpoint.
	return d.err
}

func (d *decoder) begin() {
	c := &d.counts
	if maxEntries := d.number(); maxEntries > 2*int64(c.limits.MaxEntries) {
		d.err = errTooLarge // The leaves can be merged only after the replay, and might not fit until then.
	}
	c.bits = uint8(d.number())
	c.totals = Totals{}
	clear(c.sizes)
	d.begun = true
}

func (d *decoder) size() {
	keyspace := d.name()
	var size coord.Usage
	for _, n := range numbersOfUsage(&size) {
		*n = d.number()
	}
	d.counts.sizes.add(keyspace, size, 1)
}

func (d *decoder) leaves() {
	last := d.token()
	leaves := make([]leaf, d.length(d.number()))
	d.require(len(leaves) > 0)

	var previous ring.Token
	for at := range leaves {
		first := previous + ring.Token(bits.Reverse64(uint64(d.number())))
		d.require((at == 0 || first > previous) && first <= last)
		previous = first

		entries := make([]entry, d.length(d.number()))
		for i := range entries {
			entries[i] = entry{keyspace: unique.Make(d.name()), keys: d.number(), sum: d.word(), bytes: d.number()}
		}
		leaves[at] = leaf{first: first, entries: entries}
	}
	if d.err == nil {
		d.counts.replace(leaves, last)
	}
}

func (d *decoder) cuts() {
	tokens := make([]ring.Token, d.length(d.number()))
	for i := range tokens {
		tokens[i] = d.token()
		d.require(i == 0 || tokens[i] > tokens[i-1])
	}
	if d.err == nil {
		d.counts.cutEmptyLeaves(tokens)
	}
}
