package sim

import (
	"fmt"
	"math/bits"
	"math/rand/v2"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// faultKind is a kind of simulated fault.
type faultKind uint8

const (
	// Faults that affect a message or an operation, each with a probability.
	faultLoss faultKind = iota
	faultDuplicate
	faultLateDuplicate
	faultDelay
	faultLateResponse
	faultReset
	faultPartialWrite
	faultRejection
	faultStoreLoss
	faultStoreDuplicate
	faultStoreDelay
	faultClientGone
	faultResponseLost
	// Faults that affect a process, a link or the store from time to time.
	faultNodeCrash
	faultNodePause
	faultDiskFull
	faultNodeClock
	faultCoordinatorCrash
	faultCoordinatorPause
	faultCoordinatorClock
	faultPartition
	faultStoreOutage
	faultMetadataOutage
	faultKinds
)

const firstTimedFault = faultNodeCrash

func (k faultKind) String() string {
	return [...]string{
		"loss", "duplicate", "late_duplicate", "delay", "late_response", "reset", "partial_write", "rejection",
		"store_loss", "store_duplicate", "store_delay", "client_gone", "response_lost",
		"node_crash", "node_pause", "disk_full", "node_clock",
		"coordinator_crash", "coordinator_pause", "coordinator_clock", "partition", "store_outage", "metadata_outage",
	}[k]
}

// swarm is the configuration of one seed (Groce et al., "Swarm Testing",
// 2012). Seeds differ in which faults occur at all, not only in how often. A
// fault that is always present can hide bugs.
type swarm struct {
	operations   int // attempts by clients while there are faults
	coordinators int
	nodes        int
	tenants      []int // their replication factors
	keys         int   // of all tenants together
	clients      int
	zones        int  // of storage nodes; they change during a run
	groups       bool // the cluster version allows groups, and the nodes are regrouped during a run

	timeout     time.Duration // of an operation
	latency     [2]time.Duration
	sync        [2]time.Duration // how long a replica takes to make a version durable
	think       time.Duration
	awaitRepair bool
	shuffle     bool // replicas are preferred in random order, not in the ring's

	reads, deletes float64    // shares of operations
	updates        float64    // share of operations that are conditional
	locks          float64    // share of those that lock a key or unlock it
	leases         bool       // the first key is a lease
	idempotent     float64    // share of writes that have an idempotency key
	stamps         float64    // share of those that name their versions
	hot            float64    // share of their attempts that skip the plain write, as for a hot key or a refusal
	gathers        float64    // share of the plain writes at quorum that share their calls
	reuse          float64    // share of writes with an idempotency key that use the key of another request
	replay         float64    // share of those that repeat a request that has ended
	impatient      float64    // share of those that are sent to several coordinators at the same time
	retry          float64    // chance that a failed one is sent again
	levels         [4]float64 // weights, by Level
	sticky         bool       // a client stays with a coordinator that responds

	transactions float64       // share of operations that try a multi-key round
	onlyRead     float64       // share of their keys that they do not change
	strands      float64       // share of the proposals of multi-key rounds that reach only a few replicas
	stragglers   float64       // chance that such a proposal reaches another replica late
	mutes        float64       // chance that a node falls silent for a coordinator once it has reported a version
	large        float64       // share of plain writes whose value does not come with a promise
	sweep        time.Duration // mean time between sweeps of a node's overdue promises; 0: none

	script func(*sim) // runs before the clients, unless it is nil

	skew  time.Duration // coordinators' and replicas' clocks differ by up to this
	wrong time.Duration // coordinators' clocks are also wrong by up to this, for the whole run
	drift int64         // all clocks also drift by up to this many parts per million

	on     [faultKinds]bool
	chance [faultKinds]float64       // of faults that affect messages and operations
	every  [faultKinds]time.Duration // mean time between the other faults
	brutal bool                      // majorities may fail too

	churn   time.Duration        // mean time between topology changes; 0: none
	changes [changeKinds]float64 // weights
	gossip  time.Duration        // longest time until coordinators are notified of changes
	deaf    float64              // share of coordinators that are never notified

	collect         time.Duration // time between collections of tombstones; 0: none
	grace           time.Duration // how long all replicas must have held a tombstone
	messageLifetime time.Duration
	hintLifetime    time.Duration
	recordLifetime  time.Duration
	ttls            float64       // share of writes that expire
	longestTTL      time.Duration // 0: twice hintLifetime
}

// dice is the only source of randomness in a run.
type dice struct{ *rand.Rand }

func newDice(seed uint64) dice { return dice{rand.New(rand.NewPCG(seed, 0x5ca1ab1e))} }

func (d dice) chance(p float64) bool { return p > 0 && d.Float64() < p }

// spread returns a duration between lo and hi, distributed evenly on a
// logarithmic scale.
func (d dice) spread(lo, hi time.Duration) time.Duration {
	lo = lo << d.IntN(max(bits.Len64(uint64(hi/lo)), 1))
	return min(lo+time.Duration(d.Int64N(int64(lo))), hi)
}

func (d dice) upTo(limit time.Duration) time.Duration {
	return time.Duration(d.Int64N(int64(limit) + 1))
}

// around returns a duration between -limit and limit.
func (d dice) around(limit time.Duration) time.Duration { return d.upTo(2*limit) - limit }

func (d dice) pick(values ...float64) float64 { return values[d.IntN(len(values))] }

// weighted returns an index with a probability proportional to its weight.
func (d dice) weighted(weights []float64) (index int) {
	total := 0.0
	for _, weight := range weights {
		total += weight
	}
	at := d.Float64() * total
	for index < len(weights)-1 && at >= weights[index] {
		at -= weights[index]
		index++
	}
	return index
}

func newSwarm(d dice, operations int) swarm {
	w := swarm{
		operations:   operations,
		coordinators: 1 + d.IntN(4),
		nodes:        3 + d.IntN(4),
		clients:      2 + d.IntN(7),
		timeout:      d.spread(100*time.Millisecond, 4*time.Second),
		think:        d.spread(500*time.Microsecond, 16*time.Millisecond),
		awaitRepair:  d.chance(0.3),
		shuffle:      d.chance(0.5),
		reads:        d.pick(0.3, 0.5, 0.7),
		deletes:      d.pick(0, 0.05, 0.2),
		idempotent:   d.pick(0, 0.2, 0.5, 1),
		reuse:        d.pick(0, 0.05),
		replay:       d.pick(0, 0.1),
		impatient:    d.pick(0, 0.2),
		retry:        d.pick(0.5, 0.9),
		levels:       [4]float64{coord.Quorum: 1, coord.All: d.pick(0, 0.1), coord.One: d.pick(0, 0, 0.1, 0.3)},
		sticky:       d.chance(0.5),
		skew:         time.Duration(d.pick(0, 1e6, 50e6, 2e9, 50e9)),
		wrong:        time.Duration(d.pick(0, 0, 0, 2, 24*365*50)) * time.Hour,
		drift:        int64(d.pick(0, 0, 100, 10_000)),
		brutal:       d.chance(0.15),
	}
	for range 1 + d.IntN(2) {
		// With three replicas, any two form a quorum, which hides mistakes in counting them.
		rf := int(d.pick(1, 2, 3, 3, 3, 3, 4, 5, 5, 5))
		if !d.chance(0.05) {
			w.nodes = max(w.nodes, rf) // otherwise there may be fewer nodes than the replication factor
		}
		w.tenants = append(w.tenants, rf)
	}
	w.keys = len(w.tenants) + d.IntN(7)
	w.latency[0] = d.spread(50*time.Microsecond, time.Millisecond)
	w.latency[1] = d.spread(w.latency[0], 8*time.Millisecond)
	w.sync[0] = 10 * time.Microsecond
	w.sync[1] = d.spread(20*time.Microsecond, 4*time.Millisecond)

	w.messageLifetime = coord.MessageLifetime
	w.hintLifetime = coord.DefaultHintLifetime
	w.recordLifetime = coord.DefaultIdempotencyTTL
	if d.chance(0.5) {
		w.enableChurn(d)
	}
	if d.chance(0.2) {
		w.enableCollection(d)
	}
	if d.chance(0.05) {
		return w
	}
	for k := range faultKinds {
		if !d.chance(0.5) {
			continue
		}
		w.enable(k, d)
	}
	// If many lasting faults are on, each occurs less often, so that
	// operations still succeed.
	lasting := time.Duration(0)
	for k := firstTimedFault; k < faultKinds; k++ {
		if w.on[k] {
			lasting++
		}
	}
	for k := range w.every {
		w.every[k] += w.every[k] * lasting / 4
	}
	return w
}

// enableChurn turns topology changes on.
func (w *swarm) enableChurn(d dice) {
	w.churn = d.spread(50*time.Millisecond, 400*time.Millisecond)
	for k := range w.changes {
		w.changes[k] = d.pick(0, 1, 1, 3)
	}
	w.changes[changeAdd] = max(w.changes[changeAdd], 0.5)
	w.changes[changeCancel] = d.pick(0, 0.3, 1)
	w.gossip = d.spread(5*time.Millisecond, time.Second)
	w.deaf = d.pick(0, 0, 0.3, 1)
}

// enable turns a fault on, with a random strength.
func (w *swarm) enable(k faultKind, d dice) {
	w.on[k] = true
	switch k {
	case faultLoss, faultDelay, faultDuplicate:
		w.chance[k] = d.pick(0.002, 0.01, 0.05)
	case faultLateResponse:
		w.chance[k] = d.pick(0.01, 0.05, 0.15)
	case faultPartialWrite:
		w.chance[k] = d.pick(0.02, 0.2, 0.4)
	case faultReset, faultRejection, faultLateDuplicate:
		w.chance[k] = d.pick(0.002, 0.01)
	case faultStoreLoss, faultStoreDuplicate, faultStoreDelay:
		w.chance[k] = d.pick(0.01, 0.05, 0.15)
	case faultClientGone, faultResponseLost:
		w.chance[k] = d.pick(0.01, 0.05)
	default:
		w.every[k] = d.spread(50*time.Millisecond, 800*time.Millisecond)
	}
}

// faultCounts counts injected faults by kind.
type faultCounts [faultKinds]int64

func (c *faultCounts) add(x *faultCounts) {
	for k := range c {
		c[k] += x[k]
	}
}

func (c *faultCounts) total() (n int64) {
	for _, x := range c {
		n += x
	}
	return n
}

func (w *swarm) String() string {
	var on []string
	for k := range faultKinds {
		switch {
		case !w.on[k]:
		case k < firstTimedFault:
			on = append(on, fmt.Sprintf("%s=%g%%", k, 100*w.chance[k]))
		default:
			on = append(on, fmt.Sprintf("%s/%v", k, w.every[k]))
		}
	}
	return fmt.Sprintf("coordinators=%d nodes=%d groups=%t factors=%v keys=%d clients=%d timeout=%v "+
		"idempotent=%g levels=%v skew=%v drift=%d brutal=%t churn=%v%v collect=%v "+
		"transactions=%g strands=%g mutes=%g sweep=%v faults=%v",
		w.coordinators, w.nodes, w.groups, w.tenants, w.keys, w.clients, w.timeout,
		w.idempotent, w.levels[1:], w.skew, w.drift, w.brutal, w.churn, w.changes, w.collect,
		w.transactions, w.strands, w.mutes, w.sweep, on)
}
