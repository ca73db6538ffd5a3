package grpcapi

import "sync"

// share is a part of a stream's capacity, for operations that may wait long, for a CPU slot or for locks.
// A full stream is not read, so without this bound such operations could hold up all others.
//
// A tenant gets more only while it holds less than is free. So one tenant gets half of the share, and leaves room for
// the next. That is the rule of limit.Account. The methods are safe for concurrent use.
type share struct {
	least int // Each operation counts as at least this many bytes, which also bounds the number of operations.

	mu     sync.Mutex
	unused int
	held   map[string]int // held has the bytes of each tenant with operations in flight.
}

// init makes the share one of a number of equal parts of a stream's capacity.
func (s *share) init(opts *Options, parts int) {
	s.least = opts.MaxPipelineBytes / opts.MaxPipelineOperations
	s.unused = opts.MaxPipelineBytes / parts
	s.held = map[string]int{}
}

// take counts an operation with an estimated size, or reports false if its tenant has used up its part.
func (s *share) take(tenant string, bytes int) bool {
	bytes = max(bytes, s.least)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.held[tenant] >= s.unused {
		return false
	}
	s.held[tenant] += bytes
	s.unused -= bytes
	return true
}

// free undoes take.
func (s *share) free(tenant string, bytes int) {
	bytes = max(bytes, s.least)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.unused += bytes
	s.held[tenant] -= bytes
	if s.held[tenant] == 0 {
		delete(s.held, tenant)
	}
}
