package cluster

import (
	"context"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/coord/mutant"
)

// Timestamps and expiry depend on wall clocks. A storage node rejects a version
// that is far ahead of its clock, and a version that is far behind may lose to
// an older one. So a coordinator compares its clock with those of the storage
// nodes, which come with every response. If a majority of them disagrees with it,
// it uses their time instead.

const (
	// clockTolerance is how far the clock of a coordinator may be from those of
	// most storage nodes.
	clockTolerance = 2 * time.Second
	// clockReading is how long a comparison is used. It follows the
	// coordinator's monotonic clock, so a jump of its wall clock has no effect
	// even in this time.
	clockReading = 10 * time.Millisecond
	// clockPoll is how often a correction is reported that has changed.
	clockPoll = time.Second
)

// Middle returns the two clocks in the middle of those of the storage nodes. They
// are the same if the number of clocks is odd. If most of the members are not
// heard, every clock is between them.
func Middle(walls []int64, members int) (low, high int64) {
	if 2*len(walls) <= members || mutant.Planted == mutant.OwnClock {
		return math.MinInt64, math.MaxInt64
	}
	slices.Sort(walls)
	return walls[(len(walls)-1)/2], walls[len(walls)/2]
}

// CorrectClock returns the time to use instead of the coordinator's own clock.
func CorrectClock(own, low, high int64) int64 {
	if corrected := min(max(own, low), high); max(corrected-own, own-corrected) > int64(clockTolerance) {
		return corrected
	}
	return own
}

// nodeClocks are the clocks in the middle of those of the storage nodes, when they
// were compared last.
type nodeClocks struct {
	due       atomic.Int64 // instant of the next comparison
	agreed    atomic.Bool  // with the coordinator's own clock
	low, high atomic.Int64 // at instant 0; unlimited if most nodes are not heard
}

func (k *nodeClocks) init() {
	k.low.Store(math.MinInt64)
	k.high.Store(math.MaxInt64)
}

// correct returns the time to use instead of a reading of the own clock at an instant.
func (k *nodeClocks) correct(own time.Time, now protocol.Instant) int64 {
	low, high := k.low.Load(), k.high.Load()
	if low != math.MinInt64 {
		low += int64(now)
	}
	if high != math.MaxInt64 {
		high += int64(now)
	}
	return CorrectClock(own.UnixNano(), low, high)
}

// Wall returns the time by the wall clock, corrected if necessary.
func (c *Cluster) Wall() time.Time { return c.WallAt(c.Now()) }

// WallAt returns Wall for a recent reading of Now.
func (c *Cluster) WallAt(now protocol.Instant) time.Time {
	k := &c.clocks
	if due := k.due.Load(); int64(now) >= due && k.due.CompareAndSwap(due, int64(now.Add(clockReading))) {
		c.compareClocks(now)
	}
	own := c.options.Wall()
	corrected := k.correct(own, now)
	if corrected != own.UnixNano() && k.agreed.Load() { // the own clock has jumped, and the others may have, too
		c.compareClocks(now)
		corrected = k.correct(own, now)
	}
	if corrected != own.UnixNano() {
		return time.Unix(0, corrected)
	}
	return own
}

// MedianWall returns a time that the clocks of a majority of the storage nodes have reached,
// so that one fast clock cannot advance it. It reports false unless a majority is heard.
func (c *Cluster) MedianWall() (median time.Time, known bool) {
	members, now := c.view.Load().Members, time.Now()
	walls := wallsAt(members, now)
	low, _ := Middle(walls, len(members))
	switch {
	case low == math.MinInt64:
		return time.Time{}, false
	case mutant.Planted == mutant.StripByFastestClock:
		low = slices.Max(walls)
	case len(walls) == 1: // the coordinator's is the only other clock
		low = min(low, c.options.Wall().UnixNano())
	}
	return time.Unix(0, low), true
}

// wallsAt returns the wall clocks of the nodes that are heard, at a time of this process.
func wallsAt(members []*Peer, at time.Time) []int64 {
	walls := make([]int64, 0, len(members))
	for _, p := range members {
		if h := p.Replica.Heartbeat(); h.Incarnation != 0 && p.Replica.Unavailable() == nil {
			walls = append(walls, h.WallAt(at).UnixNano())
		}
	}
	return walls
}

func (c *Cluster) compareClocks(now protocol.Instant) {
	members, own := c.view.Load().Members, c.options.Wall()
	walls := wallsAt(members, c.TimeOf(now))
	for i := range walls {
		walls[i] -= int64(now)
	}
	low, high := Middle(walls, len(members))
	c.clocks.low.Store(low)
	c.clocks.high.Store(high)
	c.clocks.agreed.Store(c.clocks.correct(own, now) == own.UnixNano())
	if low == math.MinInt64 { // nodes may be heard at any moment
		c.clocks.due.Store(int64(now))
	}
}

// clockCorrection returns what is added to the coordinator's own clock.
func (c *Cluster) clockCorrection() time.Duration {
	own := c.options.Wall()
	if by := c.Wall().Sub(own); by.Abs() > clockTolerance/2 { // time has passed in between
		return by.Round(time.Millisecond)
	}
	return 0
}

// clockOffset returns how far the wall clock of a node is ahead of the time that
// the coordinator uses. Known is false if the node was never heard.
func (c *Cluster) clockOffset(p *Peer) (ahead time.Duration, known bool) {
	h := p.Replica.Heartbeat()
	if h.Incarnation == 0 {
		return 0, false
	}
	return h.WallAt(time.Now()).Sub(c.Wall()), true
}

// watchClock reports when the correction begins, changes and ends, until ctx ends.
func (c *Cluster) watchClock(ctx context.Context) {
	tick := time.NewTicker(clockPoll)
	defer tick.Stop()
	for reported := time.Duration(0); ; {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		by := c.clockCorrection()
		if (by == 0) == (reported == 0) && (by-reported).Abs() <= clockTolerance {
			continue
		}
		reported = by
		if f := c.events.ClockCorrected; f != nil {
			f(by)
		}
	}
}

// Now reads the coordinator's monotonic clock.
func (c *Cluster) Now() protocol.Instant { return protocol.Instant(time.Since(c.origin)) }

// InstantOf converts a time of this process to the monotonic clock.
func (c *Cluster) InstantOf(t time.Time) protocol.Instant { return protocol.Instant(t.Sub(c.origin)) }

// TimeOf is the inverse of InstantOf.
func (c *Cluster) TimeOf(t protocol.Instant) time.Time { return c.origin.Add(time.Duration(t)) }
