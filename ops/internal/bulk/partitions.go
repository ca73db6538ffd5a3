package bulk

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/pairdb/coordinator/ring"
)

const (
	shownPartitions   = 20
	countedPartitions = 100_000
)

// Partition is the size of the keys with one hash tag.
type Partition struct {
	Tag   string `json:"tag"`
	Keys  int64  `json:"keys"`
	Bytes int64  `json:"bytes"`

	// uncounted is the most that the partition can have had before it was last forgotten.
	uncounted int64
}

func (p *Partition) atMost() int64 { return p.Bytes + p.uncounted }

// partitionCounter finds the largest partitions in bounded memory, although a tag can occur in many folders.
// Beyond its limit, it forgets the smaller half, as in lossy counting (Manku and Motwani, 2002). A size can then be too
// low, by at most twice the total size over the limit.
type partitionCounter struct {
	limit     int
	byTag     map[string]*Partition
	forgotten int64 // No forgotten partition had more bytes than this.
}

func newPartitionCounter(limit int) *partitionCounter {
	return &partitionCounter{limit: limit, byTag: map[string]*Partition{}}
}

func (c *partitionCounter) add(key string, bytes int64) {
	tag, ok := ring.HashTag(key)
	if !ok {
		return
	}
	p := c.byTag[tag]
	if p == nil {
		if len(c.byTag) == c.limit {
			c.forgetHalf()
		}
		p = &Partition{Tag: strings.Clone(tag), uncounted: c.forgotten}
		c.byTag[p.Tag] = p
	}
	p.Keys++
	p.Bytes += bytes
}

func (c *partitionCounter) forgetHalf() {
	all := slices.SortedFunc(maps.Values(c.byTag), func(a, b *Partition) int {
		return cmp.Compare(a.atMost(), b.atMost())
	})
	for _, p := range all[:len(all)/2] {
		c.forgotten = p.atMost()
		delete(c.byTag, p.Tag)
	}
}

func (c *partitionCounter) largest() []*Partition {
	all := slices.SortedFunc(maps.Values(c.byTag), func(a, b *Partition) int {
		return cmp.Or(cmp.Compare(b.Bytes, a.Bytes), cmp.Compare(a.Tag, b.Tag))
	})
	return all[:min(len(all), shownPartitions)]
}
