package kv

import (
	"fmt"
	"sync"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/protocol"
)

// Queue makes conditional operations on the same key wait for each other, so that this coordinator has one proposal in
// flight for each key. The next update runs the waiting operations together.
type Queue struct {
	shards [queueShards]struct {
		mu sync.Mutex
		// keys maps each key with an update in progress to the requests that wait for their turn.
		keys map[queueKey][]*protocol.UpdateRequest
	}
}

type queueKey struct{ tenant, key string }

func (k *queueKey) shard() int {
	sum := uint32(2166136261)
	for i := range k.key {
		sum = (sum ^ uint32(k.key[i])) * 16777619
	}
	return int(sum % queueShards)
}

// Join adds a request. If first is set, the key was free, and the caller must start an update with the request.
func (q *Queue) Join(t *protocol.UpdateRequest) (first bool, err error) {
	k := queueKey{t.Request.Tenant, t.Request.Key}
	s := &q.shards[k.shard()]
	s.mu.Lock()
	defer s.mu.Unlock()
	waiting, busy := s.keys[k]
	switch {
	case !busy:
		if s.keys == nil {
			s.keys = map[queueKey][]*protocol.UpdateRequest{}
		}
		s.keys[k] = nil
		return true, nil
	case len(waiting) >= maxWaiting:
		return false, fmt.Errorf("%w: %d conditional operations wait for the key", coord.ErrOverloaded, len(waiting))
	}
	s.keys[k] = append(waiting, t)
	return false, nil
}

// Next returns the requests for the next update of a key, after an update has ended. If no request waits, the key is
// free again.
func (q *Queue) Next(tenant, key string) []*protocol.UpdateRequest {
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
	for n < min(len(waiting), maxBatch) && !waiting[0].Alone() && !waiting[n].Alone() {
		n++
	}
	s.keys[k] = waiting[n:]
	return waiting[:n:n]
}

const (
	// maxBatch is how many conditional operations an update runs at once.
	maxBatch = 64
	// maxWaiting limits the conditional operations that wait for one key.
	maxWaiting  = 1024
	queueShards = 64
)
