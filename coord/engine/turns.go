package engine

import (
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/mutant"
)

// turn is one client's conditional operation. It is answered once: with the result of the
// edit that contains it, or earlier when its client leaves.
type turn struct {
	request coord.UpdateRequest
	state   atomic.Uint32
	tell    func(coord.UpdateResult, error) // must not block
}

const (
	turnWaits uint32 = iota
	turnTaken        // its function has run, so it may take effect
	turnEnded
)

// alone reports whether the turn needs an edit of its own, because it has an idempotency key.
func (t *turn) alone() bool { return t.request.IdempotencyKey != "" }

// take reports whether the function of the turn may run. A request that was answered must
// not take effect later.
func (t *turn) take() bool {
	return t.state.CompareAndSwap(turnWaits, turnTaken) || t.state.Load() == turnTaken || mutant.Planted == mutant.LateComers
}

// end answers the client, unless it has left.
func (t *turn) end(r coord.UpdateResult, err error) {
	if t.state.Swap(turnEnded) != turnEnded {
		t.tell(r, err)
	}
}

// leave answers a client that does not wait any longer.
func (t *turn) leave(cause error) {
	switch t.state.Swap(turnEnded) {
	case turnWaits:
		t.tell(coord.UpdateResult{}, &coord.WriteError{Outcome: coord.NotApplied, Err: cause})
	case turnTaken:
		t.tell(coord.UpdateResult{}, &coord.WriteError{Outcome: coord.InDoubt, Err: cause})
	}
}

const (
	// maxTurns is how many conditional operations an edit carries out at once.
	maxTurns = 64
	// maxWaitingTurns limits those that wait for one key.
	maxWaitingTurns = 1024
	turnShards      = 64
)

// queue makes conditional operations on the same key wait for each other, so that this
// coordinator has one proposal in flight for each key. The next edit carries out all that
// have waited.
type queue struct {
	shards [turnShards]struct {
		mu sync.Mutex
		// keys has an entry for each key with an edit in progress.
		keys map[queueKey][]*turn
	}
}

type queueKey struct{ tenant, key string }

func (k *queueKey) shard() int {
	sum := uint32(2166136261)
	for i := range k.key {
		sum = (sum ^ uint32(k.key[i])) * 16777619
	}
	return int(sum % turnShards)
}

// join adds a turn. It reports whether the caller must start an edit with it.
func (q *queue) join(t *turn) (first bool, err error) {
	k := queueKey{t.request.Tenant, t.request.Key}
	s := &q.shards[k.shard()]
	s.mu.Lock()
	defer s.mu.Unlock()
	waiting, busy := s.keys[k]
	switch {
	case !busy:
		if s.keys == nil {
			s.keys = map[queueKey][]*turn{}
		}
		s.keys[k] = nil
		return true, nil
	case len(waiting) >= maxWaitingTurns:
		return false, fmt.Errorf("%w: %d conditional operations wait for the key", coord.ErrOverloaded, len(waiting))
	}
	s.keys[k] = append(waiting, t)
	return false, nil
}

// next returns the turns for the next edit of a key, after one has ended. If there are
// none, the key is free again.
func (q *queue) next(tenant, key string) []*turn {
	k := queueKey{tenant, key}
	s := &q.shards[k.shard()]
	s.mu.Lock()
	defer s.mu.Unlock()
	waiting := s.keys[k]
	if len(waiting) == 0 {
		delete(s.keys, k)
		return nil
	}
	n := 1
	for n < min(len(waiting), maxTurns) && !waiting[0].alone() && !waiting[n].alone() {
		n++
	}
	s.keys[k] = waiting[n:]
	return waiting[:n:n]
}
