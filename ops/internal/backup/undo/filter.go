package undo

import (
	"hash/maphash"

	"github.com/pairdb/coordinator/coord"
)

const (
	filterBitsPerItem = 32
	filterProbes      = 8
	maxFilterBits     = 1 << 31
)

// keyVersion is a version of a tenant's key.
type keyVersion struct {
	tenant, key string
	version     coord.ChangeID
}

// versionFilter is a Bloom filter: a set of bounded size that may claim to have an item which was never added.
type versionFilter struct {
	seed  maphash.Seed
	words []uint64
}

// newVersionFilter returns a filter with room for a number of items, and some more.
func newVersionFilter(items int64) *versionFilter {
	bits := min((items+1<<16)*filterBitsPerItem, maxFilterBits)
	return &versionFilter{maphash.MakeSeed(), make([]uint64, bits/64)}
}

func (f *versionFilter) add(item keyVersion) {
	for _, bit := range f.bitsOf(item) {
		f.words[bit/64] |= 1 << (bit % 64)
	}
}

func (f *versionFilter) has(item keyVersion) bool {
	for _, bit := range f.bitsOf(item) {
		if f.words[bit/64]&(1<<(bit%64)) == 0 {
			return false
		}
	}
	return true
}

// bitsOf derives all positions from the two halves of one hash (Kirsch and Mitzenmacher, 2006).
func (f *versionFilter) bitsOf(item keyVersion) (bits [filterProbes]uint64) {
	hash := maphash.Comparable(f.seed, item)
	for i := range bits {
		bits[i] = (hash>>32 + uint64(i)*uint64(uint32(hash))) % uint64(64*len(f.words))
	}
	return bits
}
