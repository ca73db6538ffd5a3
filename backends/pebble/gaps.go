package pebble

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/backends/pebble/internal/gaps"
	"github.com/pairdb/coordinator/backends/pebble/internal/names"
	"github.com/pairdb/coordinator/coord"
)

// maxKeyspaceGapBytes limits the gaps of one keyspace. Each change of them copies their list.
const maxKeyspaceGapBytes = 128 << 10

// nameGaps are the gaps in the index by name (see coord.HideRequest). They are never saved, because a saved gap could
// outlive its split.
type nameGaps struct {
	*gaps.Set
	// latestExpiry is the highest expiry of a hidden value, in Unix nanoseconds.
	latestExpiry atomic.Int64
	skipped      atomic.Uint64 // skipped is coord.GapStats.SkippedNames.
	entry        []byte        // entry is a reusable buffer.
}

// apply splits a gap at each new version, before the commit is visible. Even a new tombstone may not be settled.
func (g *nameGaps) apply(_ *writer, changes []change) {
	if g.Bytes() == 0 {
		return
	}
	for i := range changes {
		ch := &changes[i]
		if !ch.exists() || ch.after.head.Compare(&ch.before.head) == 0 {
			continue // A drop and a strip bring no new version.
		}
		key := &ch.after.key
		g.entry = names.AppendEntry(g.entry[:0], key.Keyspace, key.Key)
		g.Split(key.Keyspace, g.entry)
	}
}

func (g *nameGaps) lose(*writer, *loss)          { g.Clear() }
func (*nameGaps) load(*pebble.DB, *writer) error { return nil }
func (*nameGaps) save(*writer)                   {}

// usable returns the gaps of a keyspace that may be skipped now.
func (g *nameGaps) usable(keyspace string, wall func() time.Time) gaps.List {
	all := g.Of(keyspace)
	if len(all) == 0 || g.outdated(wall) {
		return nil
	}
	return all
}

// outdated reports whether the clock has gone back, so that a hidden value may be live again.
func (g *nameGaps) outdated(wall func() time.Time) bool {
	latest := g.latestExpiry.Load()
	return wall().UnixNano() < latest
}

// noteSkipped completes a page whose walk has gone around some gaps.
func (n *Node) noteSkipped(ctx context.Context, req *coord.ListRequest, page *coord.ScanPage, around gaps.List) error {
	for _, g := range around.Within(names.Covered(req, page.Next)) {
		page.NewestGap = coord.Moment{Incarnation: n.clock.incarnation, Clock: max(page.NewestGap.Clock, g.Grew)}
		n.gaps.skipped.Add(uint64(g.Names))
		if n.opts.CheckInvariants {
			if err := n.checkGap(ctx, req.Keyspace, g); err != nil {
				return err
			}
		}
	}
	return nil
}

// checkGap walks a gap, and reports a version that cannot be settled.
func (n *Node) checkGap(ctx context.Context, keyspace string, g *gaps.Gap) error {
	listing := briefListing(keyspace, names.Of(keyspace, g.Interval))
	return n.names.walk(ctx, listing, nil, func(at coord.Position, rec *record) (more bool, _ error) {
		latest := time.Unix(0, n.gaps.latestExpiry.Load())
		if rec.head.Lock == nil && !rec.head.Live(latest) {
			return true, nil
		}
		if !slices.Contains(n.gaps.Of(keyspace), g) {
			return false, nil // A commit has split the gap since the listing took it.
		}
		return false, n.section.checker.violated(at.Token, "a gap hides version %v", rec.head.Ballot())
	})
}

func briefListing(keyspace string, names coord.Interval) *coord.ListRequest {
	return &coord.ListRequest{Keyspace: keyspace, Order: coord.ByName, Brief: true, Start: names.Low, End: names.High}
}
