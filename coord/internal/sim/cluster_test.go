package sim

import (
	"fmt"
	"strconv"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/ring"
)

// sim is one simulated cluster with its clients. Several coordinators and
// replicas of the real engine run in one event loop, driven by one seed.
type sim struct {
	world
	dice
	seed  uint64
	swarm swarm
	keys  []*simKey

	nodes          []*simReplica
	coordinators   []*simCoordinator
	records        simIdempotency
	storeDownUntil protocol.Instant
	metadata       simMetadata
	epochs         []*simEpoch // by epoch, from firstEpoch on
	firstEpoch     uint64
	awaitsDrain    *coord.Migration  // the change that follows the draining epoch
	placement      cluster.Placement // scratch
	agreed         int64             // maximum number that a replica has stored for its promises
	clients        []*simClient
	idle           int // clients that have stopped
	healed         bool
	withoutHints   bool      // missed versions are not delivered late
	schedule       *schedule // nil unless a script chooses the order of calls

	asked    int   // attempts that clients have made
	attempts int   // attempts that have reached a coordinator
	tick     int64 // orders calls and returns of requests
	requests []*simRequest
	puts     []*simPut

	figures   simFigures
	violation *violation
	predicate string    // if set, only this predicate is checked
	trace     *simTrace // nil: not traced

	freeCalls    []*simCall
	freeAttempts []*simAttempt
}

// simFigures contains the figures of a run.
type simFigures struct {
	operations   int64 // attempts made by clients
	succeeded    int64
	checked      int64 // requests in histories
	unknown      int64 // histories that porcupine could not decide in time
	events       int64
	faults       faultCounts
	expiredHints int64
	unfinished   int64 // proposals and hints that were left to the comparison of replicas
	updates      int64 // that have succeeded
	regroupings  int64 // that have completed
	rounds       roundCounts
	puts         putCounts
	gathered     [gatheredWays]int64
}

func (f *simFigures) add(x *simFigures) {
	for way, count := range x.gathered {
		f.gathered[way] += count
	}
	f.operations += x.operations
	f.succeeded += x.succeeded
	f.checked += x.checked
	f.unknown += x.unknown
	f.events += x.events
	f.faults.add(&x.faults)
	f.expiredHints += x.expiredHints
	f.unfinished += x.unfinished
	f.updates += x.updates
	f.regroupings += x.regroupings
	f.rounds.add(&x.rounds)
	for way := range f.puts {
		f.puts[way] += x.puts[way]
	}
}

// newSim creates the cluster of a seed. Direct, if not nil, changes the
// configuration that the seed has drawn.
func newSim(seed uint64, operations int, direct func(*swarm, dice)) *sim {
	s := &sim{world: *newWorld(), dice: newDice(seed), seed: seed}
	s.swarm = newSwarm(s.dice, operations)
	s.swarm.updates = s.pick(0, 0, 0.3, 0.7)
	s.swarm.leases = s.swarm.updates > 0 && seed%3 == 0
	if seed%5 == 0 {
		s.swarm.zones = 3
	}
	if direct == nil && seed%7 >= 1 && seed%7 <= 3 {
		s.swarm.enableTransactions(s.dice)
	}
	if direct == nil && seed%7 == 3 {
		s.swarm.enableMutes(s.dice)
	}
	if direct == nil && seed%4 == 2 {
		s.swarm.groups = true
		s.swarm.nodes = max(s.swarm.nodes, 4+s.IntN(maxSimMembers-3))
	}
	if direct == nil && seed%3 == 1 && seed > 200 { // Planted bugs have recorded the lower seeds.
		s.swarm.enableStamps(s.dice)
	}
	if direct != nil {
		s.swarm.leases = false
		s.swarm.zones = 0
		direct(&s.swarm, s.dice)
	}
	w := &s.swarm
	s.records = simIdempotency{
		&s.world, map[coord.IdempotentRequest]simRecord{}, w.recordLifetime, direct == nil && seed%2 == 1,
	}
	s.firstEpoch = coord.NewestClusterVersion.FirstEpoch()
	t := coord.Topology{Version: 1, Epoch: s.firstEpoch}
	for i := range w.nodes {
		id := "n" + strconv.Itoa(i+1)
		t.Nodes = append(t.Nodes, coord.StorageNode{
			ID: id, UUID: id, Host: id, VirtualNodes: simVirtualNodes, Status: coord.NodeActive,
		})
		s.addNode(id, id)
	}
	if w.groups && s.chance(0.7) {
		s.formGroups(t.Nodes)
	}
	for i, rf := range w.tenants {
		id := "t" + strconv.Itoa(i)
		s.metadata.tenants = append(s.metadata.tenants, coord.Tenant{
			ID: id, Keyspace: id, ReplicationFactor: rf, Since: 1,
		})
	}
	s.metadata.topology = t
	s.newEpoch()
	for i := range w.keys {
		tenant := i % len(w.tenants)
		k := &simKey{
			index: i, tenant: s.metadata.tenants[tenant].ID, tenantIndex: tenant,
			key:     "k" + strconv.Itoa(i/len(w.tenants)), // tenants use the same keys
			records: map[identity]*record{}, changes: map[coord.ChangeID]*simChange{},
			updaters: map[*protocol.UpdateRequest]*simRequest{}, owned: make([]bool, maxSimNodes),
		}
		if w.transactions > 0 && i != tenant {
			k.key = s.nameBeside(s.keys[tenant])
		}
		k.name = k.tenant + "/" + k.key
		k.token = ring.Partitioner{Tenant: k.tenant}.Token(k.key)
		k.position = coord.Position{Token: k.token, Keyspace: k.tenant, Key: k.key}
		if i == 0 && w.leases {
			k.leased = true
			k.holds = make([]simHold, w.clients)
		}
		s.keys = append(s.keys, k)
	}
	for i := range w.coordinators {
		c := &simCoordinator{s: s, id: "c" + strconv.Itoa(i+1), index: i, clock: s.newClock(), wrong: s.around(w.wrong)}
		c.clock.skew += c.wrong
		c.start()
		s.coordinators = append(s.coordinators, c)
	}
	for i := range w.clients {
		c := &simClient{s: s, id: i}
		s.clients = append(s.clients, c)
		c.next(nil)
	}
	s.repeat(w.churn, s.changeTopology)
	s.repeat(w.churn/8, s.advanceChange)
	s.repeat(w.collect, s.forgetTombstone)
	s.repeat(w.sweep, func() { s.sweep(s.nodes[s.IntN(len(s.nodes))]) })
	for k := firstTimedFault; k < faultKinds; k++ {
		s.repeat(w.every[k], func() {
			if s.inject(k) {
				s.strike(k)
			}
		})
	}
	return s
}

const (
	simVirtualNodes = 4
	// maxSimNodes is the maximum number of data directories in a run.
	maxSimNodes   = 16
	maxSimMembers = 8
)

// formGroups puts the nodes into groups of random sizes, as joins and removals leave them.
func (s *sim) formGroups(nodes []coord.StorageNode) {
	for number := 1; len(nodes) > 0; number++ {
		size := min(int(s.pick(1, 2, 3, 3)), len(nodes))
		for i := range size {
			nodes[i].Group = "group-" + strconv.Itoa(number)
		}
		nodes = nodes[size:]
	}
}

// addNode creates a storage node with an empty data directory.
func (s *sim) addNode(id, uuid string) *simReplica {
	n := &simReplica{
		s: s, id: id, uuid: uuid, index: len(s.nodes), data: make([]simHeld, s.swarm.keys),
		lowWater: map[uint16]int64{}, promisedFar: map[uint16]int64{},
		dropped: make([]int64, s.swarm.keys), clock: s.newClock(),
	}
	n.rate = n.clock.drift
	s.nodes = append(s.nodes, n)
	for _, c := range s.coordinators {
		c.connect()
	}
	n.start()
	return n
}

func (s *sim) newClock() simClock {
	c := simClock{skew: s.around(s.swarm.skew)}
	if s.swarm.drift > 0 {
		c.drift = s.Int64N(2*s.swarm.drift+1) - s.swarm.drift
	}
	return c
}

func (s *sim) newRequest(k *simKey, c *simClient) *simRequest {
	r := &simRequest{s: s, id: len(s.requests) + 1, client: c, key: k}
	s.requests = append(s.requests, r)
	return r
}

// maxSimEvents is far more than any run needs. A run that exceeds it is in an
// endless loop.
const maxSimEvents = 5_000_000

// run runs the seed until its end, or until the first violation.
func (s *sim) run() {
	if s.swarm.script != nil {
		s.swarm.script(s)
	}
	for s.violation == nil && s.idle < len(s.clients) {
		if !s.step() {
			s.violate(nil, "engine", "nothing is left to happen, but %d clients wait", len(s.clients)-s.idle)
		}
		s.figures.events++
		if s.figures.events > maxSimEvents {
			s.violate(nil, "engine", "the run does not end")
		}
	}
	// A round that is refused is no operation of its own: another round or an update follows it.
	s.figures.operations = int64(s.asked) - s.figures.rounds[roundRefused]
	if s.violation == nil {
		s.converge()
	}
	if s.violation == nil {
		s.checkPuts()
		s.checkExpiries()
		s.checkHistories()
	}
}

// invalid returns why a run without a violation is no evidence, or "". This is
// so if too little has succeeded, or if planned faults did not happen.
func (s *sim) invalid() string {
	f := &s.figures
	if f.succeeded < f.operations/4 {
		return fmt.Sprintf("%d of %d operations succeeded", f.succeeded, f.operations)
	}
	kinds := int64(0)
	for _, on := range s.swarm.on {
		if on {
			kinds++
		}
	}
	if total := f.faults.total(); total < 4*kinds {
		return fmt.Sprintf("%d faults of %d kinds", total, kinds)
	}
	return ""
}
