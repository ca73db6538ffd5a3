package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/coord/mutant"
)

// AskEach asks nodes the same thing at the same time, except those that are known
// to be unavailable. The results are in the order of the peers. It waits for silent nodes, so
// work that can do without some of them uses AskEnough.
func AskEach[T any](peers []*Peer, ask func(*Peer) (T, error)) (responses []T, errs []error) {
	responses, errs = make([]T, len(peers)), make([]error, len(peers))
	var all sync.WaitGroup
	for i, p := range peers {
		if errs[i] = p.Unavailable(); errs[i] == nil {
			all.Go(func() { responses[i], errs[i] = ask(p) })
		}
	}
	all.Wait()
	return responses, errs
}

// Enough reports whether the nodes that have responded suffice.
type Enough func(responded []*Peer) bool

// AtLeast is satisfied by any n nodes.
func AtLeast(n int) Enough { return func(responded []*Peer) bool { return len(responded) >= n } }

// ErrSilent is the error of a node that AskEnough has stopped waiting for.
var ErrSilent = fmt.Errorf("%w: no response in time", coord.ErrReplicaUnavailable)

// AskEnough is like AskEach, but cancels the calls of silent nodes once it has enough responses
// or has met a newer ring. Nodes are silent if nobody has responded for patience. Those that were
// recently silent for so long get only as much time again as the others took, so that work with
// many steps does not wait in each of them. While it lacks enough responses and waits for silent
// nodes, it asks the unavailable ones again, so ask must be idempotent.
func AskEnough[T any](ctx context.Context, peers []*Peer, enough Enough, patience time.Duration, ask func(context.Context, *Peer) (T, error)) (responses []T, errs []error) {
	responses, errs = make([]T, len(peers)), make([]error, len(peers))
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	finished := make(chan int, len(peers))
	var pending, responded []*Peer
	start := func(i int, p *Peer) {
		if errs[i] = p.Unavailable(); errs[i] == nil {
			pending = append(pending, p)
			go func() {
				responses[i], errs[i] = ask(ctx, p)
				finished <- i
			}()
		}
	}
	for i, p := range peers {
		start(i, p)
	}
	began, stale, cancelled := time.Now(), false, false
	timer := time.NewTimer(patience)
	defer timer.Stop()
	for len(pending) > 0 {
		wait := patience
		if !slices.ContainsFunc(pending, func(p *Peer) bool { return p.questions.Waited() < patience }) {
			wait = min(max(time.Since(began), hedgeMin), patience)
		}
		timer.Reset(wait)
		var i int
		select {
		case i = <-finished:
		case <-timer.C:
			if !cancelled && (stale || enough(responded)) && mutant.Planted != mutant.AwaitsSilentNodes {
				cancelled = true
				cancel()
			}
			for _, p := range pending {
				if wait == patience {
					p.questions.Note(patience)
				}
			}
			if !cancelled && ctx.Err() == nil {
				for i, p := range peers {
					if !Contains(pending, p) && errors.Is(errs[i], coord.ErrReplicaUnavailable) && !errors.Is(errs[i], coord.ErrCorrupt) {
						start(i, p)
					}
				}
				continue
			}
			i = <-finished
		}
		pending = slices.DeleteFunc(pending, func(p *Peer) bool { return p == peers[i] })
		switch {
		case errs[i] == nil:
			responded = append(responded, peers[i])
			peers[i].questions.Clear()
		case errors.As(errs[i], new(*coord.StaleRingError)):
			stale = true
		case cancelled:
			errs[i] = ErrSilent
		}
	}
	return responses, errs
}

// Lag remembers that a node has kept somebody waiting in vain. It forgets that after a while,
// so that a node which is only slow is not left out for good. It is safe for concurrent use.
type Lag struct{ last atomic.Pointer[vainWait] }

type vainWait struct {
	waited    time.Duration
	forgotten time.Time
}

// lagMemory is how many times its own length a wait is remembered.
const lagMemory = 10

// Note records a wait, unless one as long is remembered.
func (l *Lag) Note(waited time.Duration) {
	if l.Waited() < waited {
		l.last.Store(&vainWait{waited, time.Now().Add(lagMemory * waited)})
	}
}

// Waited returns the length of the wait that is remembered, or 0.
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

// Lagging reports whether maintenance has recently waited for the node in vain.
func (p *Peer) Lagging() bool { return p.questions.Waited() >= protocol.MaintenanceStragglerWait }
