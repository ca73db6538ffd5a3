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
	shards [queueShards]queueShard
}

type queueShard struct {
	mu   sync.Mutex
	keys map[queueKey]*line // keys has the keys with an update in progress.
}

type queueKey struct{ tenant, key string }

// line holds the requests that wait for their turn on one key.
type line struct {
	waiting []*protocol.UpdateRequest
	host    *operation // host is the running update if it invites a request, and nil otherwise.
}

// lock returns the shard of a key, which the caller must unlock.
func (q *Queue) lock(k queueKey) *queueShard {
	// The hash is FNV-1a, over the first byte of each character.
	sum := uint32(2166136261)
	for i := range k.key {
		sum = (sum ^ uint32(k.key[i])) * 16777619
	}

	s := &q.shards[sum%queueShards]
	s.mu.Lock()
	if s.keys == nil {
		s.keys = map[queueKey]*line{}
	}
	return s
}

// Join adds a request. If first is set, the key was free, and the caller must start an update with the request.
// A request from Executor.Prepare (Gated) is of no use later, and is dropped if the key is busy.
func (q *Queue) Join(request *protocol.UpdateRequest) (first bool, err error) {
	k := queueKey{request.Request.Tenant, request.Request.Key}
	s := q.lock(k)
	defer s.mu.Unlock()

	l := s.keys[k]
	if l == nil {
		s.keys[k] = new(line)
		return true, nil
	}
	if len(l.waiting) >= maxWaiting {
		return false, fmt.Errorf("%w: %d conditional operations wait for the key", coord.ErrOverloaded, len(l.waiting))
	}
	if !request.Gated {
		l.waiting = append(l.waiting, request)
	}
	return false, nil
}

// Next returns the requests for the next update of a key, after an update has ended. If no request waits, the key is
// free again.
func (q *Queue) Next(tenant, key string) []*protocol.UpdateRequest {
	k := queueKey{tenant, key}
	s := q.lock(k)
	defer s.mu.Unlock()

	l := s.keys[k]
	if l == nil || len(l.waiting) == 0 {
		delete(s.keys, k)
		return nil
	}

	// Requests keep their order, so the batch ends before a request that needs an update of its own.
	waiting := l.waiting
	n := 1
	for n < min(len(waiting), maxBatch) && !waiting[0].Alone() && !waiting[n].Alone() {
		n++
	}
	*l = line{waiting: waiting[n:]}
	return waiting[:n:n] // An append to the batch must not overwrite the requests that still wait.
}

// visit calls f with the locked line of a request's key, unless the key is free.
func (q *Queue) visit(req *coord.UpdateRequest, f func(*line)) {
	k := queueKey{req.Tenant, req.Key}
	s := q.lock(k)
	defer s.mu.Unlock()
	if l := s.keys[k]; l != nil {
		f(l)
	}
}

const (
	// maxBatch is how many conditional operations an update runs at once.
	maxBatch = 64
	// maxWaiting limits the conditional operations that wait for one key.
	maxWaiting  = 1024
	queueShards = 64
)
