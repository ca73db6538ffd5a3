package cluster

import (
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// MigrationStep is a moment at which a migration writes to the metadata store.
type MigrationStep int

// The steps of a migration, in their order.
const (
	MigrationBegins      MigrationStep = iota // The epoch becomes joint.
	MigrationCheckpoints                      // The low-water marks or some keys have moved.
	MigrationEnds                             // All keys have moved, and the new replicas take over.
)

// plannedCut is a cut of the network that waits for a step of a migration.
type plannedCut struct {
	step     MigrationStep
	minority []*Node
	reach    Reach
	done     chan struct{} // done is closed after the cut.
}

// CutAt cuts the network at the moment in which a coordinator next stores a step of a migration, or a later step, so
// that the other side never hears of that step. On the other side are the nodes of the minority and all other
// coordinators, without the stores. CutAt returns after the cut, which lasts until Reconnect. It reports false if no
// step is stored within the limit.
func (c *Cluster) CutAt(step MigrationStep, minority []*Node, reach Reach, limit time.Duration) bool {
	cut := &plannedCut{step: step, minority: minority, reach: reach, done: make(chan struct{})}
	c.network.cut.Store(cut)
	select {
	case <-cut.done:
	case <-time.After(limit):
		if c.network.cut.CompareAndSwap(cut, nil) {
			return false
		}
		<-cut.done
	}
	return true
}

// storing is called when a step of a migration reaches the metadata store, over the route from a coordinator.
func (c *Cluster) storing(step MigrationStep, from *Route) {
	cut := c.network.cut.Load()
	if cut == nil || step < cut.step || !c.network.cut.CompareAndSwap(cut, nil) {
		return
	}
	defer close(cut.done)

	c.Logf("the network is cut at step %d of a migration", step)
	for _, co := range c.Coordinators {
		inMinority := co.Metadata != from
		if inMinority {
			co.Metadata.Set(cut.reach)
			co.Idempotency.Set(cut.reach)
		}
		for _, n := range c.Nodes() {
			if slices.Contains(cut.minority, n) != inMinority {
				co.Route(n).Set(cut.reach)
			}
		}
	}
}

// stepTo returns the step of a migration that leads to a topology.
func stepTo(next *coord.Topology) MigrationStep {
	switch m := next.Current(); {
	case m == nil:
		return MigrationEnds
	case m.Copied:
		return MigrationCheckpoints
	}
	return MigrationBegins
}

// Reconnect ends the faults of all routes.
func (c *Cluster) Reconnect() {
	for _, n := range c.Nodes() {
		n.SetReach(Up)
	}
	for _, co := range c.Coordinators {
		co.Metadata.Set(Up)
		co.Idempotency.Set(Up)
	}
}
