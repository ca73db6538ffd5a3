package resident

import "encoding/binary"

// cell is a slice of a shard's memory that begins with an encoded record:
//
//	flags (1 byte) | size of the cell | lengths of key, head and value (2 bytes each) | key | head | value | padding
type cell []byte

const (
	cellHeader = 9
	maxCell    = 1<<16 - cellUnit
	// Each cached record (cell) is padded to a multiple of cellUnit bytes,
	// so that the key's next record often fits too.
	cellUnit = 8

	flagUsed     = 1 // The cached record was read since the shard's memory was last compacted.
	flagReplaced = 2 // The key's record has moved to a larger cell, so this cell is garbage.
	flagGuest    = 4 // The key has a positive Rank.
)

func cellSize(key, head, value int) int {
	return (cellHeader + key + head + value + cellUnit - 1) / cellUnit * cellUnit
}

func (c cell) field(i int) int { return int(binary.LittleEndian.Uint16(c[1+2*i:])) }

func (c cell) size() int          { return c.field(0) }
func (c cell) key() []byte        { return c[cellHeader:][:c.field(1)] }
func (c cell) head() []byte       { return c[cellHeader+c.field(1):][:c.field(2)] }
func (c cell) value() []byte      { return c[cellHeader+c.field(1)+c.field(2):][:c.field(3)] }
func (c cell) has(flag byte) bool { return c[0]&flag != 0 }
func (c cell) setFlag(flag byte)  { c[0] |= flag }

// sizes returns the bytes that the record needs without the value, and the bytes that the value adds.
func (c cell) sizes() (head, value int) {
	head = cellSize(c.field(1), c.field(2), 0)
	return head, cellSize(c.field(1), c.field(2), c.field(3)) - head
}

// write encodes a key and its record into c, and leaves the flags byte. The inputs may lie later in c's own buffer.
func (c cell) write(size int, key []byte, r Record) {
	for i, n := range [...]int{size, len(key), len(r.Head), len(r.Value)} {
		binary.LittleEndian.PutUint16(c[1+2*i:], uint16(n))
	}
	at := cellHeader + copy(c[cellHeader:], key)
	at += copy(c[at:], r.Head)
	copy(c[at:], r.Value)
}
