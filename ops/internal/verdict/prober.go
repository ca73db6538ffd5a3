package verdict

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

const (
	probeTimeout = 3 * time.Second
	// The pause between rounds is probePause, or pausePerPeer for each peer if that is longer.
	probePause   = 10 * time.Second
	pausePerPeer = 500 * time.Millisecond
)

// Peer is a store or a storage node to which the process connects.
type Peer struct {
	Store, Node string // Either Store is the name of a dependency, or Node is an id.
	// Connect opens and closes a connection. The result is when the peer's certificate expires, or zero.
	Connect func(context.Context) (time.Time, error)
}

// Probe is the result of a new connection to a Peer.
type Probe struct {
	Store, Node string
	Expires     time.Time
	Err         error
}

// Prober tries new connections, because open ones hide an expired certificate or a changed password until the next
// restart. The zero value is ready.
type Prober struct {
	failed map[[2]string]bool // failed has the store and the node of each failure in the last round.
	last   atomic.Pointer[[]Probe]
}

// Round connects to all peers, and returns the pause until the next round. A failure counts only the second time in
// a row, because the peer may be restarting. Calls must not be concurrent.
func (p *Prober) Round(ctx context.Context, peers []Peer) time.Duration {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	probes := make([]Probe, len(peers))
	var connecting sync.WaitGroup
	for i, peer := range peers {
		connecting.Go(func() {
			expires, err := peer.Connect(ctx)
			probes[i] = Probe{peer.Store, peer.Node, expires, err}
		})
	}
	connecting.Wait()
	failed := map[[2]string]bool{}
	pause := max(probePause, time.Duration(len(peers))*pausePerPeer)
	for i, probe := range probes {
		who := [2]string{probe.Store, probe.Node}
		if probe.Err != nil {
			failed[who] = true
		}
		if !p.failed[who] {
			probes[i].Err = nil
		}
	}
	p.failed = failed
	p.last.Store(&probes)
	if len(failed) > 0 {
		return pause / 10
	}
	return pause
}
