package bulk

import (
	"fmt"
	"hash/maphash"
)

// firstLines remembers in which line of a file each key has first occurred.
//
// It keeps a hash of 64 bits instead of the key, so its memory does not depend on the keys' length. Among ten million
// keys, two share a hash in one of 370,000 loads. A row then fails, and the next load has another seed.
type firstLines struct {
	seed  maphash.Seed
	lines map[[2]uint32]uint32 // With a uint64 as the key, padding would add a third.
}

func newFirstLines() *firstLines {
	return &firstLines{seed: maphash.MakeSeed(), lines: map[[2]uint32]uint32{}}
}

// claim fails if an earlier document has the key.
func (f *firstLines) claim(key string, line int) error {
	sum := maphash.String(f.seed, key)
	hash := [2]uint32{uint32(sum), uint32(sum >> 32)}
	if first, repeated := f.lines[hash]; repeated {
		return fmt.Errorf("line %d has the key %.200q already, so this document is not loaded; "+
			"add a field to -key that tells them apart", first, key)
	}
	f.lines[hash] = uint32(line)
	return nil
}
