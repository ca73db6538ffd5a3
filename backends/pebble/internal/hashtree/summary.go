package hashtree

import (
	"fmt"
	"math/bits"

	"github.com/pairdb/coordinator/backends/pebble/internal/expiry"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// Summary is a small copy of a tree, which suffices to compare it with another tree that has other leaves.
type Summary struct {
	limits   Limits
	prefixes []prefix // prefixes has an element for each leaf.
	totals   Totals
	sizes    sizes
	cutoff   expiry.Position
}

// prefix is a digest of all keys up to a token. It does not depend on how those keys are divided into leaves.
type prefix struct {
	last             ring.Token
	keys, sum, bytes uint64
}

// Summary returns the current summary. It belongs to the goroutine that commits.
func (c *counts) Summary() *Summary {
	s := &Summary{prefixes: make([]prefix, len(c.leaves)), totals: c.totals, sizes: sizes{}, cutoff: c.cutoff}
	s.limits = c.limits
	s.totals.Counted = true
	for name, size := range c.sizes {
		s.sizes.add(name, *size, 1)
	}

	var p prefix
	for at, leaf := range c.leaves {
		for _, e := range leaf.entries {
			// The weight exposes keys that were counted for the wrong keyspace.
			weight := coord.VersionChecksum(e.keyspace.Value(), &coord.Head{})
			p.keys += uint64(e.keys) * (weight | 1)
			p.bytes += uint64(e.bytes) * (weight | 1)
			p.sum ^= bits.RotateLeft64(e.sum, int(weight%64))
		}
		p.last = c.span(at).Last
		s.prefixes[at] = p
	}
	return s
}

// Compare describes the first difference from another summary, or returns nil.
func (s *Summary) Compare(want *Summary) error {
	if s.totals != want.totals {
		return fmt.Errorf("the totals are %+v, want %+v", s.totals, want.totals)
	}
	if s.cutoff != want.cutoff {
		return fmt.Errorf("values count as expired up to %d, want %d", s.cutoff.At, want.cutoff.At)
	}
	for _, names := range []sizes{s.sizes, want.sizes} {
		for name := range names {
			if got := s.sizes.of(name); got != want.sizes.of(name) {
				return fmt.Errorf("the size of keyspace %q is %+v, want %+v", name, got, want.sizes.of(name))
			}
		}
	}

	// The checksums can be compared wherever a leaf ends in both trees. That includes the last token.
	others := want.prefixes
	for _, p := range s.prefixes {
		for others[0].last < p.last {
			others = others[1:]
		}
		if others[0].last == p.last && others[0] != p {
			return fmt.Errorf("the checksums up to token %016x differ", uint64(p.last))
		}
	}
	return nil
}
