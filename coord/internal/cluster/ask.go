package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/coord/panics"
)

// AskEach calls ask concurrently for all peers that are not known to be unavailable. The results are in the order
// of peers. AskEach waits for every call. Work that can do without some responses uses AskEnough.
func AskEach[T any](peers []*Peer, ask func(*Peer) (T, error)) (responses []T, errs []error) {
	responses = make([]T, len(peers))
	errs = make([]error, len(peers))
	var all panics.Group
	for i, p := range peers {
		errs[i] = p.Unavailable()
		if errs[i] == nil {
			all.Go(func() { responses[i], errs[i] = ask(p) })
		}
	}
	all.Wait()
	return responses, errs
}

// Enough reports whether the nodes that have responded suffice.
type Enough func(responded []*Peer) bool

// AtLeast returns an Enough that is satisfied by the responses of any n nodes.
func AtLeast(n int) Enough { return func(responded []*Peer) bool { return len(responded) >= n } }

// ErrSilent is the error of a node that AskEnough has stopped waiting for.
var ErrSilent = fmt.Errorf("%w: no response in time", coord.ErrReplicaUnavailable)

// AskEnough is like AskEach, but cancels the calls to silent nodes once enough nodes have responded or a node has
// reported a newer ring. The remaining nodes count as silent when no response has arrived for silentAfter. Nodes that
// were recently silent get only as much time again as has already passed, so that work with many steps does not wait
// in each step. While responses are lacking, AskEnough retries unavailable nodes, so ask must be idempotent.
func AskEnough[T any](
	ctx context.Context, peers []*Peer, enough Enough, silentAfter time.Duration,
	ask func(context.Context, *Peer) (T, error),
) (responses []T, errs []error) {
	responses = make([]T, len(peers))
	errs = make([]error, len(peers))
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	finished := make(chan int, len(peers))
	var pending, responded []*Peer
	start := func(i int, p *Peer) {
		errs[i] = p.Unavailable()
		if errs[i] == nil {
			pending = append(pending, p)
			go func() {
				defer func() { finished <- i }()
				defer panics.Catch(&errs[i])
				responses[i], errs[i] = ask(ctx, p)
			}()
		}
	}
	for i, p := range peers {
		start(i, p)
	}

	began := time.Now()
	stale := false
	cancelled := false
	timer := time.NewTimer(silentAfter)
	defer timer.Stop()
	for len(pending) > 0 {
		wait := silentAfter
		if !slices.ContainsFunc(pending, func(p *Peer) bool { return p.queries.Waited() < silentAfter }) {
			wait = min(max(time.Since(began), hedgeMin), silentAfter)
		}
		timer.Reset(wait)
		var i int
		select {
		case i = <-finished:
		case <-timer.C:
			if !cancelled && (stale || enough(responded)) {
				cancelled = true
				cancel()
			}
			for _, p := range pending {
				if wait == silentAfter {
					p.queries.Note(silentAfter)
				}
			}

			// Corrupt data and a lost snapshot are not retried, because they would fail again.
			if !cancelled && ctx.Err() == nil {
				for i, p := range peers {
					if !slices.Contains(pending, p) && errors.Is(errs[i], coord.ErrReplicaUnavailable) &&
						!errors.Is(errs[i], coord.ErrCorrupt) && !errors.Is(errs[i], coord.ErrSnapshotLost) {
						start(i, p)
					}
				}
				continue
			}
			i = <-finished
		}

		panics.Resume(errs[i])
		pending = slices.DeleteFunc(pending, func(p *Peer) bool { return p == peers[i] })
		switch {
		case errs[i] == nil:
			responded = append(responded, peers[i])
			peers[i].queries.Clear()
		case errors.As(errs[i], new(*coord.StaleRingError)):
			stale = true
		case cancelled:
			// The node's own error would only name the cancellation.
			errs[i] = ErrSilent
		}
	}
	return responses, errs
}

// Lag remembers that a wait for a node has timed out. The memory expires, so that a node which is only slow is
// not left out forever. Lag is safe for concurrent use.
type Lag struct{ last atomic.Pointer[timedOutWait] }

type timedOutWait struct {
	waited    time.Duration
	forgotten time.Time
}

// A wait that timed out is remembered for lagMemory times the length of the wait.
const lagMemory = 10

// Note records how long a node was waited for in vain, unless an equal or longer wait is remembered.
func (l *Lag) Note(waited time.Duration) {
	if l.Waited() < waited {
		l.last.Store(&timedOutWait{waited, time.Now().Add(lagMemory * waited)})
	}
}

// Waited returns how long a recent wait for the node lasted before timing out, or 0 if there was none.
func (l *Lag) Waited() time.Duration {
	if w := l.last.Load(); w != nil && time.Now().Before(w.forgotten) {
		return w.waited
	}
	return 0
}

// Clear records that the node responds again.
func (l *Lag) Clear() {
	if l.last.Load() != nil {
		l.last.Store(nil)
	}
}

// Lagging reports whether background work has recently timed out waiting for the node.
func (p *Peer) Lagging() bool { return p.queries.Waited() >= protocol.MaintenanceStragglerWait }
