package coord

import (
	"encoding/binary"
	"math/bits"
)

// The constants of VersionChecksum are odd, have about half of the bits set, and are unrelated to each other.
const (
	sumSeed  = 0x9e3779b97f4a7c15 // sumSeed is 2^64 divided by the golden ratio.
	sumWord  = 0xd6e8feb86659fd93
	sumFirst = 0xff51afd7ed558ccd
	sumLast  = 0xc4ceb9fe1a85ec53
)

// VersionChecksum returns a 64-bit hash of a key and a version's timestamp and writer. Two nodes hold the same
// versions if the exclusive or of all hashes is equal, except with a probability of 2^-64. The hash is the same in
// every process and release. The hash does not resist an attacker who chooses colliding keys.
//
// A string is hashed as the length, followed by the bytes in little-endian words of 8, padded with zeros. Each word
// is mixed into the state by a 128-bit multiplication. The final mixing step is from MurmurHash3 (Appleby, 2011).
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
		sum = sumMix(sum, binary.LittleEndian.Uint64([]byte(s[:8])))
	}
	if len(s) > 0 {
		var last [8]byte
		copy(last[:], s)
		sum = sumMix(sum, binary.LittleEndian.Uint64(last[:]))
	}
	return sum
}

// sumMix adds a word to the hash. The state is added again, so that a product of 0 does not erase the state.
func sumMix(sum, word uint64) uint64 {
	high, low := bits.Mul64(sum^word, sumWord)
	return (high ^ low) + bits.RotateLeft64(sum, 23)
}
