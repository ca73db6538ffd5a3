package verdict

import (
	"cmp"
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/rpc/auth"
)

const (
	probeTimeout = 3 * time.Second
	probePause   = 10 * time.Second
	// nodesPerRound is how many healthy nodes a round tries, so that its cost does not grow with the cluster.
	nodesPerRound = 3
	// After a failure, the pause is retryPause, or pausePerFailure for each failure if that is longer.
	retryPause      = time.Second
	pausePerFailure = 50 * time.Millisecond
)

// Peer is a store or a storage node to which the process connects.
type Peer struct {
	Store, Node string // Either Store is the name of a dependency, or Node is an id.
	// Connect opens and closes a connection. The result is the term of the peer's certificate, or zero.
	Connect func(context.Context) (auth.Term, error)
}

// Probe is the result of a new connection to a Peer.
type Probe struct {
	Store, Node string
	Certificate auth.Term
	Err         error
}

// Prober tries new connections, because open ones hide an expired certificate or a changed password until the next
// restart. The zero value is ready.
type Prober struct {
	latest map[[2]string]*attempt // latest has the last attempt for each store and node.
	rounds int
	last   atomic.Pointer[[]Probe]
}

// attempt is the latest new connection to a peer.
type attempt struct {
	peer     Peer
	round    int // round is 0 before the first connection.
	term     auth.Term
	err      error
	repeated bool // repeated is set if the attempt before this one has failed.
}

// Round connects to the peers that are due, and returns the pause until the next round. A failure counts only the
// second time in a row, because the peer may be restarting. Calls must not be concurrent.
func (p *Prober) Round(ctx context.Context, peers []Peer) time.Duration {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	p.rounds++
	attempts := p.track(peers)
	var connecting sync.WaitGroup
	for _, a := range dueAttempts(attempts) {
		a.round = p.rounds
		a.repeated = a.err != nil
		connecting.Go(func() { a.term, a.err = a.peer.Connect(ctx) })
	}
	connecting.Wait()

	probes := make([]Probe, len(attempts))
	failures := 0
	for i, a := range attempts {
		probes[i] = Probe{Store: a.peer.Store, Node: a.peer.Node, Certificate: a.term}
		if a.repeated {
			probes[i].Err = a.err
		}
		if a.err != nil {
			failures++
		}
	}
	p.last.Store(&probes)
	if failures > 0 {
		return max(retryPause, time.Duration(failures)*pausePerFailure)
	}
	return probePause
}

// track returns the latest attempt for each of the peers, and forgets all other peers.
func (p *Prober) track(peers []Peer) []*attempt {
	attempts := make([]*attempt, len(peers))
	latest := map[[2]string]*attempt{}
	for i, peer := range peers {
		who := [2]string{peer.Store, peer.Node}
		attempts[i] = cmp.Or(p.latest[who], new(attempt))
		attempts[i].peer = peer
		latest[who] = attempts[i]
	}
	p.latest = latest
	return attempts
}

// dueAttempts selects the stores, the nodes that are new or have failed, and the nodesPerRound other nodes that have
// waited longest.
func dueAttempts(attempts []*attempt) (due []*attempt) {
	var healthy []*attempt
	for _, a := range attempts {
		if a.peer.Store != "" || a.round == 0 || a.err != nil {
			due = append(due, a)
		} else {
			healthy = append(healthy, a)
		}
	}
	// The shuffle gives each coordinator its own order, so that one of them soon tries any given node.
	rand.Shuffle(len(healthy), func(i, j int) { healthy[i], healthy[j] = healthy[j], healthy[i] })
	slices.SortStableFunc(healthy, func(a, b *attempt) int { return cmp.Compare(a.round, b.round) })
	return append(due, healthy[:min(nodesPerRound, len(healthy))]...)
}
