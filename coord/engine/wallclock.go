package engine

import (
	"context"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord/mutant"
)

// Timestamps and expiry depend on wall clocks. A storage node refuses a version
// that is far ahead of its clock, and a version that is far behind may lose to
// an older one. So a coordinator compares its clock with those of the storage
// nodes, which come with every answer. If a majority of them disagrees with it,
// it uses their time instead.

const (
	// clockTolerance is how far the clock of a coordinator may be from those of
	// most storage nodes.
	clockTolerance = 2 * time.Second
	// clockReading is how long a comparison is used. It follows the
	// coordinator's monotonic clock, so a jump of its wall clock has no effect
	// even in this time.
	clockReading = 10 * time.Millisecond
	// clockLook is how often a correction is reported that has changed.
	clockLook = time.Second
)

// middle returns the two clocks in the middle of those of the storage nodes. They
// are the same if the number of clocks is odd. If most of the members are not
// heard, every clock is between them.
func middle(walls []int64, members int) (low, high int64) {
	if 2*len(walls) <= members || mutant.Planted == mutant.OwnClock {
		return math.MinInt64, math.MaxInt64
	}
	slices.Sort(walls)
	return walls[(len(walls)-1)/2], walls[len(walls)/2]
}

// correctClock returns the time to use instead of the coordinator's own clock.
func correctClock(own, low, high int64) int64 {
	if corrected := min(max(own, low), high); max(corrected-own, own-corrected) > int64(clockTolerance) {
		return corrected
	}
	return own
}

// nodeClocks are the clocks in the middle of those of the storage nodes, when they
// were compared last.
type nodeClocks struct {
	due       atomic.Int64 // instant of the next comparison
	low, high atomic.Int64 // at instant 0; unlimited if most nodes are not heard
}

func (k *nodeClocks) init() {
	k.low.Store(math.MinInt64)
	k.high.Store(math.MaxInt64)
}

// at returns the clocks at an instant.
func (k *nodeClocks) at(now instant) (low, high int64) {
	if low = k.low.Load(); low != math.MinInt64 {
		low += int64(now)
	}
	if high = k.high.Load(); high != math.MaxInt64 {
		high += int64(now)
	}
	return low, high
}

// wall returns the time by the wall clock, corrected if necessary.
func (c *Coordinator) wall() time.Time { return c.wallAt(c.now()) }

func (c *Coordinator) wallAt(now instant) time.Time {
	k := &c.clocks
	if due := k.due.Load(); int64(now) >= due && k.due.CompareAndSwap(due, int64(now.add(clockReading))) {
		c.compareClocks(now)
	}
	own := c.options.Wall()
	low, high := k.at(now)
	if corrected := correctClock(own.UnixNano(), low, high); corrected != own.UnixNano() {
		return time.Unix(0, corrected)
	}
	return own
}

func (c *Coordinator) compareClocks(now instant) {
	members := c.view.Load().members
	walls := make([]int64, 0, len(members))
	at := c.origin.Add(time.Duration(now))
	for _, p := range members {
		if h := p.replica.Heartbeat(); h.Incarnation != 0 && p.replica.Unavailable() == nil {
			walls = append(walls, h.WallAt(at).UnixNano()-int64(now))
		}
	}
	low, high := middle(walls, len(members))
	c.clocks.low.Store(low)
	c.clocks.high.Store(high)
	if low == math.MinInt64 { // nodes may be heard at any moment
		c.clocks.due.Store(int64(now))
	}
}

// clockCorrection returns what is added to the coordinator's own clock.
func (c *Coordinator) clockCorrection() time.Duration {
	own := c.options.Wall()
	if by := c.wall().Sub(own); by.Abs() > clockTolerance/2 { // time has passed in between
		return by.Round(time.Millisecond)
	}
	return 0
}

// clockOffset returns how far the wall clock of a node is ahead of the time that
// the coordinator uses. Known is false if the node was never heard.
func (c *Coordinator) clockOffset(p *peer) (ahead time.Duration, known bool) {
	h := p.replica.Heartbeat()
	if h.Incarnation == 0 {
		return 0, false
	}
	return h.WallAt(time.Now()).Sub(c.wall()), true
}

// watchClock reports when the correction begins, changes and ends, until ctx ends.
func (c *Coordinator) watchClock(ctx context.Context) {
	tick := time.NewTicker(clockLook)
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
