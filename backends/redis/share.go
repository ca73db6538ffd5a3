package redis

import "sync"

// share identifies the calls of one tenant in one queue.
type share struct {
	queue  chan *step
	tenant string
}

// crowded reports whether the queue is at least three quarters full.
func (s share) crowded() bool { return 4*len(s.queue) >= 3*cap(s.queue) }

// shares counts the calls that have entered a crowded queue and have not ended. A tenant may have only as many such
// calls as the queue has free places, so no tenant can fill a queue and make the calls of other tenants fail.
type shares struct {
	mu    sync.Mutex
	calls map[share]int
}

// take reports whether a call may enter a crowded queue. If so, the caller must call release.
func (s *shares) take(of share) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.calls[of] >= cap(of.queue)-len(of.queue) {
		return false
	}
	s.calls[of]++
	return true
}

func (s *shares) release(of share) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.calls[of]--
	if s.calls[of] == 0 {
		delete(s.calls, of)
	}
}
