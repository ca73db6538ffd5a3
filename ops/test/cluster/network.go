package cluster

import (
	"context"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/rpc/storage"
)

// Reach is the state of a Route.
type Reach string

// The states of a route.
const (
	Up       Reach = "up"
	Rejected Reach = "rejected" // calls fail at once, and the caller knows that the peer is unavailable
	Silent   Reach = "silent"   // requests vanish: calls neither succeed nor fail
	OneWay   Reach = "one-way"  // requests take effect, but responses vanish
	// OnlyHeads is a node that reports which version of a key it has, and is Silent for all other calls on keys.
	OnlyHeads Reach = "only heads"
)

// Route is the network path from a coordinator to a storage node or a store.
// It is safe for concurrent use.
type Route struct {
	cluster   *Cluster
	from, to  string
	inProcess bool         // inProcess is set on the route to a coordinator's own node.
	distance  atomic.Int64 // distance is added to the latency of each message, in nanoseconds.
	calls     atomic.Int64

	mu      sync.Mutex
	reach   Reach
	changed chan struct{} // closed and replaced when reach changes
}

func newRoute(c *Cluster, from, to string) *Route {
	return &Route{cluster: c, from: from, to: to, reach: Up, changed: make(chan struct{})}
}

// Calls returns how many calls were sent to the storage node at the end of the route.
func (r *Route) Calls() int { return int(r.calls.Load()) }

// Set changes the state of the route. Calls whose messages have vanished fail
// then, as if their connection was reset.
func (r *Route) Set(reach Reach) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.reach != reach {
		r.cluster.Logf("%s -> %s is %s", r.from, r.to, reach)
		close(r.changed)
		r.reach = reach
		r.changed = make(chan struct{})
	}
}

// SetRoundTrip adds half of d to the latency of each request, and of each response.
func (r *Route) SetRoundTrip(d time.Duration) { r.distance.Store(int64(d / 2)) }

func (r *Route) state() (Reach, <-chan struct{}) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.reach, r.changed
}

type direction bool

const (
	request  direction = false
	response direction = true
)

// carry delays a message, and reports whether it arrives. If the message
// vanishes, carry returns when ctx ends or the route changes.
func (r *Route) carry(ctx context.Context, d direction) bool {
	time.Sleep(r.latency())
	if d == response {
		// A caller gives up on a late response when its time is up, and may then ask elsewhere.
		if late := r.cluster.network.lateness(); late > 0 {
			inTime := sleep(ctx, late)
			if !inTime {
				return false
			}
		}
	}
	reach, changed := r.state()
	if reach == Silent || (reach == OneWay && d == response) {
		select {
		case <-ctx.Done():
		case <-changed:
		}
		return false
	}
	return reach != Rejected
}

func (r *Route) latency() time.Duration {
	if r.inProcess {
		return 10 * time.Microsecond
	}
	return r.cluster.network.latency() + time.Duration(r.distance.Load())
}

// network holds what all routes have in common.
type network struct {
	rand    *rand.Rand
	fixed   time.Duration // latency; 0: random
	loss    atomic.Int64  // percent
	delay   atomic.Int64  // nanoseconds
	late    atomic.Int64  // percent
	workers *workers
	wire    storage.Wire
	// lostReleases is the percentage of SetLostReleases.
	lostReleases atomic.Int64
	// stopped is the round for which StopRound waits, or nil.
	stopped atomic.Pointer[StoppedRound]
	// cut is the cut of the network that waits for a step of a migration, or nil.
	cut      atomic.Pointer[plannedCut]
	releases sync.Map // releases has, by snapshot id, the Cluster.Now at which the first Release was sent.

	mu sync.Mutex
	// heldUntil is when the last message arrives that SetDelay or SetLateResponses has held up.
	heldUntil time.Time
}

// hold notes that a fault holds a message up for d.
func (n *network) hold(d time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if arrival := time.Now().Add(d); arrival.After(n.heldUntil) {
		n.heldUntil = arrival
	}
}

// awaitHeld waits for the messages that are held up now.
func (n *network) awaitHeld() {
	n.mu.Lock()
	until := n.heldUntil
	n.mu.Unlock()
	time.Sleep(time.Until(until))
}

// latency has a long tail, so that messages overtake each other.
func (n *network) latency() time.Duration {
	if n.fixed > 0 {
		return n.fixed
	}
	delay := time.Duration(n.delay.Load())
	d := 100*time.Microsecond + upTo(n.rand, 2*time.Millisecond+delay)
	if n.rand.IntN(20) == 0 {
		d *= 20
	}
	if delay > 0 {
		n.hold(d)
	}
	return d
}

// lateness returns how much longer than other messages a response travels. The delays are spread evenly on a
// logarithmic scale, so that they end in every later phase of an operation, and after it.
func (n *network) lateness() time.Duration {
	if percent := n.late.Load(); percent == 0 || n.rand.Int64N(100) >= percent {
		return 0
	}
	least := 4 * time.Millisecond << n.rand.IntN(9)
	d := least + upTo(n.rand, least)
	n.hold(d)
	return d
}

func (n *network) loses() bool { return n.rand.Int64N(100) < n.loss.Load() }

// SetLoss sets the percentage of messages to and from storage nodes that are
// lost. Their calls fail as if the connection had broken.
func (c *Cluster) SetLoss(percent int) {
	if c.network.loss.Swap(int64(percent)) != int64(percent) {
		c.Logf("%d %% of messages are lost", percent)
	}
}

// SetDelay adds a random delay to every message: up to limit, and for one in
// twenty up to twenty times that.
func (c *Cluster) SetDelay(limit time.Duration) {
	if c.network.delay.Swap(int64(limit)) != int64(limit) {
		c.Logf("messages are delayed by up to %v", limit)
	}
}

// SetLateResponses sets the percentage of responses that arrive late, by up to two seconds.
func (c *Cluster) SetLateResponses(percent int) {
	if c.network.late.Swap(int64(percent)) != int64(percent) {
		c.Logf("%d %% of responses are late", percent)
	}
}
