package layout

import "strings"

// NameBuffer lets the names of a walk share a few allocations. A name that is kept holds on to its neighbours.
type NameBuffer struct{ chunk strings.Builder }

// namesPerChunk is how many names of equal length share an allocation.
const namesPerChunk = 16

// Add returns a copy of a name.
func (b *NameBuffer) Add(name []byte) string {
	if b.chunk.Cap()-b.chunk.Len() < len(name) {
		b.chunk.Reset()
		b.chunk.Grow(namesPerChunk * len(name))
	}
	start := b.chunk.Len()
	b.chunk.Write(name)
	return b.chunk.String()[start:]
}
