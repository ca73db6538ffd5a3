package cluster

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/ring"
)

// Peer is a storage node, with the response times and failures seen in its
// traffic.
type Peer struct {
	Node    coord.StorageNode
	Replica coord.Replica
	far     atomic.Bool // in another zone than the coordinator

	Outstanding atomic.Int64
	respondedAt atomic.Int64 // instant of its last response, or of the first call after it was idle
	samples     atomic.Int64 // of response times after the first
	Mean        atomic.Int64 // of recent responses, in nanoseconds
	P95         atomic.Int64 // the same, estimated
	Behind      atomic.Bool  // it has a hint backlog, so it may be behind

	// A node with a stalled disk may serve scans but no writes, or the reverse, so each has its own lag.
	questions Lag // of AskEnough
	Repairs   Lag // of reads that wait for all replicas

	described atomic.Pointer[coord.NodeDescription] // its last description of itself, or nil
	Disk      Disk
}

// Describe asks the node for its identity and how full it is.
func (p *Peer) Describe(ctx context.Context) (coord.NodeDescription, error) {
	known := p.Disk.Generation()
	who, err := p.Replica.Describe(ctx)
	if err == nil {
		p.described.Store(&who)
		p.Disk.compare(who.Generation, max(known, who.LostGeneration))
	}
	return who, err
}

// Damaged returns the tokens of which the node could not read everything when it was last asked.
func (p *Peer) Damaged() []ring.Span {
	if who := p.described.Load(); who != nil {
		return who.Damaged
	}
	return nil
}

// ailing reports whether the node had damage or a frozen disk when it was last asked.
func (p *Peer) ailing() bool {
	who := p.described.Load()
	return who != nil && (who.Damaged != nil || who.Stalled > 0)
}

// Unavailable returns why the node has no vote now, or nil.
func (p *Peer) Unavailable() error {
	if err := p.Replica.Unavailable(); err != nil {
		return err
	}
	return p.Disk.Fault()
}

const (
	// frozenAfter is how long a silent peer is reported as available. A busy
	// machine often pauses for shorter times.
	frozenAfter = time.Second
	// A peer is slow if its mean is slowFactor times the best one's, and at
	// least slowMargin above it. Those in other zones are compared with each
	// other.
	slowFactor = 3
	slowMargin = time.Millisecond

	// settledAfter is how many responses the mean is made of, approximately.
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

// Responded records the end of a call. If learn is set, the latency is used for
// later decisions. This is so for the first attempt of a head or read call.
// Hedged calls are excluded, because a threshold that follows its own hedges
// would drift.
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
	// A concurrent update may be lost. The estimate tolerates this.
	if mean := p.Mean.Load(); mean == 0 {
		p.Mean.Store(sample)
		p.P95.Store(2 * sample)
	} else {
		// The first response of a new connection is slow, so the next ones count more.
		n := min(p.samples.Add(1)+1, settledAfter)
		p.Mean.Store(mean + (sample-mean)/n)
	}
	// This stochastic estimate rises by 19 parts when exceeded and falls by 1
	// part otherwise. It settles where one response in twenty exceeds it.
	q := p.P95.Load()
	part := q/256 + 1
	if sample > q {
		p.P95.Store(q + 19*part)
	} else {
		p.P95.Store(max(q-part, 1))
	}
}

// Silent reports whether calls are in flight and nothing has come back for a
// while.
func (p *Peer) Silent(now protocol.Instant) bool {
	return p.Outstanding.Load() > 0 && now-protocol.Instant(p.respondedAt.Load()) > protocol.Instant(protocol.SilentAfter)
}

// frozen returns an error if the peer has been silent for so long that operators
// should know.
func (p *Peer) frozen(now protocol.Instant) error {
	silence := time.Duration(now - protocol.Instant(p.respondedAt.Load()))
	if !p.Silent(now) || silence < frozenAfter {
		return nil
	}
	return fmt.Errorf("%w: no response for %v", coord.ErrReplicaUnavailable, silence.Round(time.Millisecond))
}

// Rank sorts a key's peers in the order in which they should be asked: healthy
// replicas in the coordinator's zone first, then healthy ones elsewhere, then slow,
// then (only at level one) those that are behind, then silent, then unavailable ones.
// Equal ones keep the ring's order, so that reads are spread like the keys.
func Rank(peers []*Peer, now protocol.Instant, level coord.Level, down []error) {
	var class [protocol.MaxTargets]coord.Standing
	best := BestMeans(peers)
	for i, p := range peers {
		down[i] = p.Unavailable()
		class[i] = p.Standing(now, level, best, down[i])
	}
	// An insertion sort is stable, and there are few peers.
	for i := 1; i < len(peers); i++ {
		for j := i; j > 0 && class[j] < class[j-1]; j-- {
			class[j], class[j-1] = class[j-1], class[j]
			peers[j], peers[j-1] = peers[j-1], peers[j]
			down[j], down[j-1] = down[j-1], down[j]
		}
	}
}

// Revisit updates which replicas of an operation can be reached, and the
// readings of their own clocks.
func Revisit(peers []*Peer, targets []protocol.Target, clocks []NodeClock) {
	for i, p := range peers {
		targets[i].Down, clocks[i] = p.Unavailable(), p.NodeClock()
	}
}

// Means contains the least means of a key's peers: of all, and of those in other
// zones than the coordinator. They are -1 if none is known.
type Means struct{ all, far int64 }

// BestMeans returns the lowest mean latencies of a key's peers, for Peer.Standing.
func BestMeans(peers []*Peer) Means {
	best := Means{-1, -1}
	for _, p := range peers {
		mean := p.Mean.Load()
		if mean == 0 {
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

// Standing returns the rank of p among peers with the best means. Down is why it is
// unavailable, or nil.
func (p *Peer) Standing(now protocol.Instant, level coord.Level, best Means, down error) coord.Standing {
	far, usual := p.far.Load(), best.all
	if far {
		usual = best.far
	}
	switch mean := p.Mean.Load(); {
	case down != nil:
		return coord.Down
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

// HedgeAfter returns how long to wait for the preferred peers before one more
// is asked: the highest p95 of those that were asked, within bounds.
func HedgeAfter(peers []*Peer, asked int) time.Duration {
	var q int64
	for _, p := range peers[:min(asked, len(peers))] {
		q = max(q, p.P95.Load())
	}
	return min(max(time.Duration(q), hedgeMin), hedgeMax)
}

// NodeClock is a node's incarnation and a reading of its own clock.
type NodeClock struct {
	Incarnation uint64
	Clock       time.Duration
}

// NodeClock returns the node's own clock as of its last heartbeat.
func (p *Peer) NodeClock() NodeClock {
	h := p.Replica.Heartbeat()
	return NodeClock{h.Incarnation, h.Clock}
}

// Changes asks the node which keys of a keyspace have changed.
func (p *Peer) Changes(ctx context.Context, keyspace string, after uint64, wait time.Duration) (coord.ChangesPage, error) {
	ctx, cancel := context.WithTimeout(ctx, wait+changesTimeout)
	defer cancel()
	return p.Replica.Changes(ctx, coord.ChangesRequest{Keyspace: keyspace, After: after, Limit: ChangesPage, Wait: wait, Generation: p.Disk.Generation()})
}

// changesTimeout limits how long a node that does not respond delays a watch.
const changesTimeout = 5 * time.Second

// ChangesPage is the maximum number of changes or keys that a watch reads at a time.
const ChangesPage = 1000
