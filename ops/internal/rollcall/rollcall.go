// Package rollcall is a coordinator's part in the readiness of storage nodes. The node's part is storage.Roster.
//
// In a rolling restart of A, B and C, Kubernetes stops B as soon as A is ready. A coordinator that has not yet
// reconnected to A would be left with only C.
//
// A node that has just started waits for the running coordinators, but cannot find out who they are. So each
// coordinator reports to each node to which it has connected. If the node still waits, the coordinator also tells it
// who runs: those that the metadata store lists, and those that use other nodes. Either source is enough. The store
// also knows a coordinator that reaches no node, and the nodes also know one that does not reach the store.
//
// A coordinator first delivers the writes that the node has missed, for up to maxCatchUp. Otherwise A would still be
// behind when B stops, and queries would wait for its repair.
//
// The invariant: a coordinator reports to a node only while its requests would use that node. Once no node waits,
// no message is sent.
//
// The price is that one coordinator which cannot reach the node delays its readiness by up to 60 s.
package rollcall

import (
	"context"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/rpc/storage"
)

const (
	roundPause = time.Second
	// overduePause replaces roundPause while nodes only miss overdue coordinators, which may last for days.
	overduePause = 5 * time.Second
	// gatherPause lets connections that come up together share one round.
	gatherPause = 50 * time.Millisecond
	callTimeout = time.Second
	maxCatchUp  = 30 * time.Second
	// sampleSize is how many nodes that wait for nobody are asked who runs, whatever the size of the cluster.
	sampleSize = 3
)

// Node is a connection to a storage node; see storage.Client.
type Node interface {
	Session() uint64
	RollCall(ctx context.Context, id string, expected *storage.Coordinators) (storage.Attendance, error)
}

// Cluster is what a coordinator knows of its cluster.
type Cluster interface {
	// Self returns the coordinator's node id, which may change.
	Self() string
	// Usable returns the nodes that requests would use now, by id.
	Usable() map[string]Node
	// HasHintsFor reports whether the coordinator has writes that a node has missed.
	HasHintsFor(node string) bool
	// Members counts the members, whether they are usable or not.
	Members() int
	// Excludes reports whether the cluster has been founded, and lacks the node.
	Excludes(node string) bool
	// Coordinators reads the running coordinators from the metadata store.
	Coordinators(context.Context) ([]coord.RunningCoordinator, error)
}

// OwnNode is the storage node in the coordinator's process. It is told directly, because its address may not work.
type OwnNode struct {
	ID     string
	Roster *storage.Roster
}

// Caller makes the roll calls of one coordinator.
type Caller struct {
	Process   uint64        // Process is for storage.Options and storage.ServerOptions.
	Connected chan struct{} // Connected is for storage.Options.

	reports map[string]*report // reports has an entry for each usable node.
	overdue atomic.Pointer[map[string][]string]
}

// New returns a Caller that does nothing before Run.
func New() *Caller {
	return &Caller{Process: rand.Uint64() | 1, Connected: make(chan struct{}, 1)}
}

// connection is what a node must be told about again whenever a part of it changes.
type connection struct {
	node    Node
	session uint64
	self    string
}

// report is the state of the roll calls on one connection.
type report struct {
	connection
	storage.Attendance       // Attendance is the last response.
	err                error // err is the result of the last call.
	// catchesUpUntil is zero once the node has got its hints, or has had its time.
	catchesUpUntil time.Time
}

func (r *report) waits() bool { return !r.Complete && r.catchesUpUntil.IsZero() }

// Overdue returns, for each coordinator, the sorted ids of the nodes that have waited for it in vain.
// It is safe for concurrent use.
func (c *Caller) Overdue() map[string][]string {
	if overdue := c.overdue.Load(); overdue != nil {
		return *overdue
	}
	return nil
}

// Run makes roll calls until ctx ends. The argument own is nil in a process without a storage node.
func (c *Caller) Run(ctx context.Context, cluster Cluster, own *OwnNode) {
	for ctx.Err() == nil {
		c.round(ctx, cluster, own)
		c.publishOverdue()
		backoff.Wait(ctx, c.pause(), c.Connected)
		backoff.Sleep(ctx, gatherPause)
	}
}

func (c *Caller) round(ctx context.Context, cluster Cluster, own *OwnNode) {
	c.track(cluster)
	callAll(ctx, c.filter((*report).waits), nil)

	if own != nil && cluster.Excludes(own.ID) {
		own.Roster.Waive() // No coordinator connects to a node that was removed.
	}
	ownWaits := own != nil && own.Roster.Ready() != nil
	waiting := c.filter((*report).waits)
	if len(waiting) == 0 && !ownWaits {
		return
	}

	running, known := c.findRunning(ctx, cluster, waiting)
	if !known {
		return
	}
	if ownWaits {
		own.Roster.Expect(running)
	}
	callAll(ctx, waiting, &running)
}

// track keeps the reports of unchanged connections, and begins new ones for the other usable nodes.
func (c *Caller) track(cluster Cluster) {
	self := cluster.Self()
	reports := map[string]*report{}
	for id, node := range cluster.Usable() {
		now := connection{node: node, session: node.Session(), self: self}
		if old := c.reports[id]; old != nil && old.connection == now {
			reports[id] = old
		} else {
			reports[id] = &report{connection: now, catchesUpUntil: time.Now().Add(maxCatchUp)}
		}
		if r := reports[id]; time.Now().After(r.catchesUpUntil) || !cluster.HasHintsFor(id) {
			r.catchesUpUntil = time.Time{}
		}
	}
	c.reports = reports
}

func (c *Caller) filter(keep func(*report) bool) (kept []*report) {
	for _, r := range c.reports {
		if keep(r) {
			kept = append(kept, r)
		}
	}
	return kept
}

// findRunning returns the running coordinators, unless too few sources respond. The waiting nodes were just asked.
func (c *Caller) findRunning(
	ctx context.Context, cluster Cluster, waiting []*report,
) (running storage.Coordinators, known bool) {
	sample := c.filter(func(r *report) bool { return r.Complete })
	rand.Shuffle(len(sample), func(i, j int) { sample[i], sample[j] = sample[j], sample[i] })
	sample = sample[:min(sampleSize, len(sample))]
	callAll(ctx, sample, nil)

	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	listed, storeErr := cluster.Coordinators(ctx)

	ids := []string{cluster.Self()}
	for _, coordinator := range listed {
		ids = append(ids, coordinator.Writer.ID)
	}
	responses := 0
	highestCount := 0
	for _, r := range slices.Concat(sample, waiting) {
		if r.err == nil {
			responses++
			ids = append(ids, r.Present.IDs...)
			highestCount = max(highestCount, r.Present.Count)
		}
	}
	slices.Sort(ids)
	ids = slices.Compact(ids)
	if storeErr == nil {
		return storage.Coordinators{IDs: ids, Count: len(ids)}, true
	}

	// The response of the waiting node alone would only tell it to wait for those that have already reached it.
	// That also holds while this coordinator reaches no other member.
	nodes := max(len(c.reports), cluster.Members())
	known = responses >= min(2, nodes)
	return storage.Coordinators{IDs: ids, Count: max(len(ids), highestCount)}, known
}

func callAll(ctx context.Context, reports []*report, expected *storage.Coordinators) {
	var calls sync.WaitGroup
	for _, r := range reports {
		calls.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, callTimeout)
			defer cancel()
			attendance, err := r.node.RollCall(ctx, r.self, expected)
			r.err = err
			if err == nil {
				r.Attendance = attendance
			}
		})
	}
	calls.Wait()
}

func (c *Caller) publishOverdue() {
	overdue := map[string][]string{}
	for _, node := range slices.Sorted(maps.Keys(c.reports)) {
		for _, coordinator := range c.reports[node].Overdue {
			overdue[coordinator] = append(overdue[coordinator], node)
		}
	}
	c.overdue.Store(&overdue)
}

func (c *Caller) pause() time.Duration {
	urgent := c.filter(func(r *report) bool { return r.waits() && len(r.Overdue) == 0 })
	if len(urgent) == 0 && len(c.Overdue()) > 0 {
		return overduePause
	}
	return roundPause
}
