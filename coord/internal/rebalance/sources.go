package rebalance

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
)

// maxMissingValues is how many values a page may lack. Beyond that, a further scan is cheaper than reading each key.
const maxMissingValues = 16

// sources chooses the one replica that sends the values of a page. The versions of all replicas decide what is copied,
// and a key without a value takes a quorum read. So a bad choice costs only time.
type sources struct {
	failures map[*cluster.Peer]int // failures counts the pages for which a node was silent, failing or stale.
}

// scan returns the merged page of all replicas of a span, and the position after which the scan continues.
func (c *sources) scan(
	ctx context.Context, s *rangeMove, req coord.ScanRequest,
) (found []cluster.FoundKey, next *coord.Position, err error) {
	source := c.choose(s)
	responses, failure := cluster.ScanEach(ctx, s.asked(), fences(s.m, *s), func(p *cluster.Peer) coord.ScanRequest {
		own := req
		if p != source {
			own.ValueFilter = coord.NoValues
		}
		return own
	})
	responded := cluster.Among(cluster.Responders(responses))
	if err := s.fenced(responded); err != nil {
		return nil, nil, errors.Join(err, failure)
	}
	found, next = cluster.MergeScans(responses)

	other, missing := bestSubstitute(s, found, source)
	if missing > maxMissingValues || !responded(source) {
		c.noteFailure(source)
	}
	if missing <= maxMissingValues {
		return found, next, nil
	}

	again, err := cluster.ScanAll(ctx, []*cluster.Peer{other}, cluster.AtLeast(1), req)
	if err != nil {
		c.noteFailure(other)
		return found, next, ctx.Err() // Quorum reads will find the values.
	}
	// The new page replaces the node's first one, so that the node does not count twice towards a majority.
	responses = slices.DeleteFunc(responses, func(r cluster.ScanResponse) bool { return r.Peer == other })
	found, next = cluster.MergeScans(append(responses, again...))
	return found, next, nil
}

// choose returns the old replica with the fewest failures, or nil if none is available. Among equals it takes the first
// in the ring's order, which has the keys of tenants with any replication factor.
func (c *sources) choose(s *rangeMove) *cluster.Peer {
	usable := slices.DeleteFunc(slices.Clone(s.old), func(p *cluster.Peer) bool {
		return s.lost(p) || p.Unavailable() != nil || p.Lagging()
	})
	if len(usable) == 0 {
		return nil
	}
	return slices.MinFunc(usable, func(a, b *cluster.Peer) int { return cmp.Compare(c.failures[a], c.failures[b]) })
}

func (c *sources) noteFailure(p *cluster.Peer) {
	if c.failures == nil {
		c.failures = map[*cluster.Peer]int{}
	}
	c.failures[p]++
}

// bestSubstitute returns the old replica that holds the most values which the source lacks, and their number.
func bestSubstitute(s *rangeMove, found []cluster.FoundKey, source *cluster.Peer) (best *cluster.Peer, most int) {
	for _, p := range s.old {
		held := 0
		for i := range found {
			k := &found[i]
			if !k.Valued && !slices.Contains(k.Holders, source) && slices.Contains(k.Holders, p) {
				held++
			}
		}
		if held > most {
			best = p
			most = held
		}
	}
	return best, most
}
