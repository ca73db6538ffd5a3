package coord

import (
	"encoding/binary"
	"math/bits"
)

// Constants of VersionChecksum: odd, with about half of their bits set, and without
// a simple relation to each other.
const (
	sumSeed  = 0x9e3779b97f4a7c15 // 2^64 divided by the golden ratio
	sumWord  = 0xd6e8feb86659fd93
	sumFirst = 0xff51afd7ed558ccd
	sumLast  = 0xc4ceb9fe1a85ec53
)

// VersionChecksum returns a 64-bit hash of a key and the identity of its version:
// the timestamp, the writer's id and its incarnation. Two nodes hold the same
// versions if the exclusive or of their hashes is equal, except with a
// probability of 2^-64. The hash is the same in every process and release. It
// does not protect against someone who chooses keys that collide.
//
// The key and the writer's id are hashed as their length, followed by their
// bytes in little-endian words of 8, the last one padded with zeros. Each word
// is multiplied with the state to 128 bits, whose halves are combined. The
// final mixing step is that of MurmurHash3 (Appleby, 2011).
func VersionChecksum(key string, h *Head) uint64 {
	sum := sumString(sumSeed, key)
	sum = sumMix(sum, uint64(h.Timestamp))
	sum = sumString(sum, h.Writer.ID)
	sum = sumMix(sum, h.Writer.Incarnation)
	sum = (sum ^ sum>>33) * sumFirst
	sum = (sum ^ sum>>33) * sumLast
	return sum ^ sum>>33
}

func sumString(sum uint64, s string) uint64 {
	sum = sumMix(sum, uint64(len(s)))
	for ; len(s) >= 8; s = s[8:] {
		sum = sumMix(sum, uint64(s[0])|uint64(s[1])<<8|uint64(s[2])<<16|uint64(s[3])<<24|
			uint64(s[4])<<32|uint64(s[5])<<40|uint64(s[6])<<48|uint64(s[7])<<56)
	}
	if len(s) > 0 {
		var last [8]byte
		copy(last[:], s)
		sum = sumMix(sum, binary.LittleEndian.Uint64(last[:]))
	}
	return sum
}

// sumMix adds a word to the hash. The state is added again, so that a product
// of 0 does not erase it.
func sumMix(sum, word uint64) uint64 {
	high, low := bits.Mul64(sum^word, sumWord)
	return (high ^ low) + bits.RotateLeft64(sum, 23)
}
