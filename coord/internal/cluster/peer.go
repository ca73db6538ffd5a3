package cluster

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/coord/workers"
	"github.com/pairdb/coordinator/ring"
)

// Peer is a storage node, with the response times and failures that this coordinator has observed.
type Peer struct {
	Node     coord.StorageNode
	Replica  coord.Replica
	clock    *Clock
	violated func(error) error // violated is Cluster.Violated, or nil.
	workers  *workers.Pool     // workers runs the calls of AskEnough, and may be nil.
	far      atomic.Bool       // far is set if the node is in another zone than the coordinator.

	Outstanding atomic.Int64
	respondedAt atomic.Int64 // respondedAt is the instant of the last response, or of the first call after idling.
	samples     atomic.Int64 // samples counts the response times that have entered Mean, except the first.
	polledAt    atomic.Int64 // polledAt is the value of samples at the last call of polled.
	Mean        atomic.Int64 // Mean is the mean of recent response times, in nanoseconds.
	P95         atomic.Int64 // P95 estimates the 95th percentile of response times, in nanoseconds.
	Behind      atomic.Bool  // A node is Behind, and may lack writes, while its hints await replay.

	// A node whose disk hangs may serve scans but no writes, or the reverse, so each has its own record of timeouts.
	queries Lag // queries remembers timeouts of scans and other requests to several nodes (AskEnough).
	values  Lag // values remembers timeouts of reads of listed values, which need the disk more often than heads.
	pages   Lag // pages remembers how long the node has taken for a client's page, if it has sent one.
	Repairs Lag // Repairs remembers timeouts of bulk writes (Offerer.Send), and of reads that wait for all replicas.

	described atomic.Pointer[coord.NodeDescription] // described is the last result of Describe, or nil.
	Disk      Disk
	Commits   Commits
	reports   pendingReports
}

// Describe fetches and remembers the node's description, and checks whether the node's disk is an outdated copy.
func (p *Peer) Describe(ctx context.Context) (coord.NodeDescription, error) {
	known := p.Disk.Generation()
	who, err := coord.Describe(ctx, p.Replica)
	if err == nil {
		p.described.Store(&who)
		p.Disk.compare(who.Generation, max(known, who.LostGeneration))
	}
	return who, err
}

// Damaged returns the token spans in which the node had unreadable data at the last Describe.
func (p *Peer) Damaged() []ring.Span {
	if who := p.described.Load(); who != nil {
		return who.Damaged
	}
	return nil
}

// degraded reports whether the node had damaged data, or a stalled or full disk, at the last Describe.
func (p *Peer) degraded() bool {
	who := p.described.Load()
	return who != nil && (who.Damaged != nil || who.Stalled > 0 || who.DiskFull)
}

// Unavailable returns why the node cannot count towards a quorum now, or nil.
func (p *Peer) Unavailable() error {
	if err := p.Replica.Unavailable(); err != nil {
		return err
	}
	return p.Disk.Fault()
}

const (
	// frozenAfter is how long a peer may leave all calls unanswered before status reports show the peer as unavailable.
	// A busy machine often pauses for shorter times.
	frozenAfter = time.Second
	// A peer is slow if its mean latency exceeds the best mean both by slowFactor and by slowMargin.
	// Peers in other zones are compared only with each other.
	slowFactor = 3
	slowMargin = time.Millisecond

	// settledAfter is roughly how many recent responses Peer.Mean averages.
	settledAfter = 16

	hedgeMin = 2 * time.Millisecond
	hedgeMax = 100 * time.Millisecond
)

// Sending records the start of a call.
func (p *Peer) Sending(now protocol.Instant) {
	if p.Outstanding.Add(1) == 1 {
		p.respondedAt.Store(int64(now))
	}
}

// Responded records the end of a call. If learn is set, the latency enters Mean and P95. Callers set learn for the
// first attempt of a call that reads a version, with or without its value. Hedged calls are excluded, because the
// hedging threshold would drift if hedges fed back into the threshold.
func (p *Peer) Responded(now protocol.Instant, took time.Duration, learn bool, err error) {
	p.Outstanding.Add(-1)
	if err != nil {
		return
	}
	p.respondedAt.Store(int64(now))
	if !learn {
		return
	}
	sample := int64(took)
	// A concurrent update of the mean may be lost, which an estimate can tolerate.
	if mean := p.Mean.Load(); mean == 0 {
		p.Mean.Store(sample)
		p.P95.Store(2 * sample)
	} else {
		// The first response on a new connection is slow, so the next few responses weigh more in the mean latency.
		n := min(p.samples.Add(1)+1, settledAfter)
		p.Mean.Store(mean + (sample-mean)/n)
	}
	// The estimate of P95 rises by 19 parts when a sample is higher, and falls by 1 part otherwise.
	// So the estimate settles where one sample in twenty is higher.
	q := p.P95.Load()
	part := q/256 + 1
	if sample > q {
		p.P95.Store(q + 19*part)
	} else {
		p.P95.Store(max(q-part, 1))
	}
}

// polled takes the round trip of a poll as a sample of Mean, if no call has given one since the last poll. Reads avoid
// a slow node, which would otherwise count as slow for ever. A poll says nothing about the disk.
func (p *Peer) polled(took time.Duration) {
	samples := p.samples.Load()
	unused := p.polledAt.Swap(samples) == samples
	mean := p.Mean.Load()
	if unused && mean > slowFactor*int64(took) && p.Replica.Heartbeat().SlowCommit == 0 {
		p.Mean.Store(mean + (int64(took)-mean)/settledAfter)
	}
}

// Silent reports whether calls are in flight and no response has arrived for protocol.SilentAfter.
func (p *Peer) Silent(now protocol.Instant) bool {
	return p.Outstanding.Load() > 0 &&
		now-protocol.Instant(p.respondedAt.Load()) > protocol.Instant(protocol.SilentAfter)
}

// Stalled reports whether the node keeps calls that need its disk waiting much longer than it usually takes.
func (p *Peer) Stalled(now protocol.Instant, level coord.Level) bool {
	return p.Commits.delay(now, level) > time.Duration(p.Mean.Load())+hedgeMax
}

// Straggles reports whether the node is Stalled, and much slower than the durable trip to a key's replicas. If all
// disks are slow, none is worth giving up on.
func (p *Peer) Straggles(now protocol.Instant, level coord.Level, durableTrip time.Duration) bool {
	return p.Stalled(now, level) && p.Commits.delay(now, level) > 2*durableTrip
}

// frozen returns an error for status reports if the peer has answered no call for at least frozenAfter.
func (p *Peer) frozen(now protocol.Instant) error {
	silence := time.Duration(now - protocol.Instant(p.respondedAt.Load()))
	if !p.Silent(now) || silence < frozenAfter {
		return nil
	}
	return fmt.Errorf("%w: no response for %v", coord.ErrReplicaUnavailable, silence.Round(time.Millisecond))
}

// Rank sorts a key's peers, most preferred first: healthy peers in the coordinator's zone, healthy peers elsewhere,
// slow peers, peers with a hint backlog (only at level coord.One), unresponsive peers, peers with a stalled disk, and
// unavailable peers. Among stalled disks, the shortest delay comes first. Among other equal peers, a node in this
// process does. The others follow it in the ring's cyclic order, so that reads are spread like the keys and the
// coordinators. down[i] receives peers[i].Unavailable().
func Rank(peers []*Peer, now protocol.Instant, level coord.Level, down []error) {
	rankBeside(BestMeans(peers), peers, now, level, down)
}

// rankBeside is like Rank, but is given the latencies beside which a peer counts as slow.
func rankBeside(best Means, peers []*Peer, now protocol.Instant, level coord.Level, down []error) {
	// All keys of a partition have one order. Without this rotation, its first node would be the second choice of all
	// other coordinators, and its last node that of none.
	if own := slices.IndexFunc(peers, (*Peer).inProcess); own > 0 {
		slices.Reverse(peers[:own])
		slices.Reverse(peers[own:])
		slices.Reverse(peers)
	}

	var class [protocol.MaxTargets]coord.Standing
	for i, p := range peers {
		down[i] = p.Unavailable()
		class[i] = p.Standing(now, level, best, down[i])
	}
	precedes := func(a, b int) bool {
		switch {
		case class[a] != class[b]:
			return class[a] < class[b]
		case class[a] == coord.Stalled:
			// A healthy disk stalls for a moment now and then, and must still come before one that takes seconds.
			return peers[a].Commits.delay(now, level) < peers[b].Commits.delay(now, level)
		}
		return peers[a].inProcess()
	}

	// The peers are sorted by insertion, which is stable, and fast for so few.
	for i := 1; i < len(peers); i++ {
		for j := i; j > 0 && precedes(j, j-1); j-- {
			class[j], class[j-1] = class[j-1], class[j]
			peers[j], peers[j-1] = peers[j-1], peers[j]
			down[j], down[j-1] = down[j-1], down[j]
		}
	}
}

// inProcess reports whether calls reach the node without the network.
func (p *Peer) inProcess() bool {
	local, ok := p.Replica.(interface{ InProcess() bool })
	return ok && local.InProcess()
}

// Revisit refreshes, for each peer of an operation, the availability (in targets) and the uptime (in clocks).
func Revisit(peers []*Peer, targets []protocol.Target, clocks []NodeClock) {
	for i, p := range peers {
		targets[i].Down = p.Unavailable()
		clocks[i] = p.NodeClock()
	}
}

// Means contains the lowest mean latency among all of a key's peers, and among the peers in other zones than the
// coordinator's. A value is -1 if no latency is known.
type Means struct{ all, far int64 }

// BestMeans returns the lowest mean latencies of a key's peers, for Peer.Standing.
func BestMeans(peers []*Peer) Means {
	best := Means{-1, -1}
	for _, p := range peers {
		mean := p.Mean.Load()
		if mean == 0 || p.inProcess() { // Beside a node in this process, all others would look slow.
			continue
		}
		if best.all < 0 || mean < best.all {
			best.all = mean
		}
		if p.far.Load() && (best.far < 0 || mean < best.far) {
			best.far = mean
		}
	}
	return best
}

// Standing returns the class by which Rank sorts p. best is the BestMeans of the key's peers, and down is the
// result of p.Unavailable.
func (p *Peer) Standing(now protocol.Instant, level coord.Level, best Means, down error) coord.Standing {
	far := p.far.Load()
	usual := best.all
	if far {
		usual = best.far
	}
	switch mean := p.Mean.Load(); {
	case down != nil:
		return coord.Down
	case p.Stalled(now, level):
		return coord.Stalled
	case p.Silent(now):
		return coord.Silent
	case level == coord.One && p.Behind.Load():
		return coord.Behind
	case usual > 0 && mean > slowFactor*usual && mean > usual+int64(slowMargin):
		return coord.Slow
	case far:
		return coord.Far
	}
	return coord.Preferred
}

// HedgeAfter returns how long to wait before a hedged call goes to one more peer: the highest P95 of the peers
// already asked, within hedgeMin and hedgeMax.
func HedgeAfter(peers []*Peer, asked int) time.Duration {
	var q int64
	for _, p := range peers[:min(asked, len(peers))] {
		q = max(q, p.P95.Load())
	}
	return min(max(time.Duration(q), hedgeMin), hedgeMax)
}

// Trips returns the expected round trips to the ranked replicas of a key. A read begins with the first asked of them,
// and a round of Paxos can do without spare of them.
func Trips(peers []*Peer, asked, spare int) protocol.Trips {
	read := HedgeAfter(peers, asked)
	return protocol.Trips{Read: read, Durable: max(read, diskWait(peers, spare))}
}

// diskWait returns how long a call waits for the disks of all peers but the spare slowest. The nodes' own reports tell
// that also to a coordinator which has not written lately, and would take the live writers of others for dead.
func diskWait(peers []*Peer, spare int) time.Duration {
	var buffer [protocol.MaxTargets]time.Duration
	commits := buffer[:0]
	for _, p := range peers {
		if p.Unavailable() == nil {
			commits = append(commits, p.Replica.Heartbeat().CommitTime)
		}
	}
	needed := min(len(peers)-spare, len(commits))
	if needed <= 0 {
		return 0
	}
	slices.Sort(commits)
	return 2 * commits[needed-1] // A call waits for the commit in progress, and then for its own.
}

// NodeClock is a node's incarnation and accumulated running time (see coord.Heartbeat).
type NodeClock struct {
	Incarnation uint64
	Clock       time.Duration
}

// NodeClock returns the incarnation and the running time from the node's last heartbeat.
func (p *Peer) NodeClock() NodeClock {
	h := p.Replica.Heartbeat()
	return NodeClock{h.Incarnation, h.Clock}
}

// Changes asks the node which keys of a keyspace have changed.
func (p *Peer) Changes(
	ctx context.Context, keyspace string, filter coord.KeyFilter, after uint64, wait time.Duration,
) (coord.ChangesPage, error) {
	ctx, cancel := context.WithTimeout(ctx, wait+changesTimeout)
	defer cancel()
	return AskAtAnyEpoch(ctx, p, coord.ChangesRequest{
		Keyspace: keyspace, Filter: filter, After: after, Limit: ChangesPage, Wait: wait,
		Now: p.clock.Wall().UnixNano(),
	})
}

// changesTimeout limits how long a node that does not respond delays a watch.
const changesTimeout = 5 * time.Second

// ChangesPage is the maximum number of changes or keys that a watch reads at a time.
const ChangesPage = 1000

// Date puts the clock into a call that changes data, so that the node can reject the call if it arrives too late.
func (c NodeClock) Date(call *coord.Call) {
	call.Incarnation = c.Incarnation
	call.NodeClock = c.Clock
}
