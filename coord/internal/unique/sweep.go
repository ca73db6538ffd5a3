package unique

import (
	"strings"
	"sync"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// Two kinds of commits can leave a key locked, with a value to come, while the value's guard is free: one that has
// missed the flag, and one from before coord.ClusterVersion8, whose keys are unlocked in any order. If its coordinator
// has died, the lock stays until somebody reads the key.
//
// So each coordinator sweeps a prefix once no further lock of those kinds can appear: one search reads all locked
// keys, as a query does. Only the searches that begin after a sweep skip locks.

// maxScopes limits the prefixes that a coordinator remembers. One that it has forgotten is swept again.
const maxScopes = 1 << 14

// scope is the keys that one search covers, under one declaration.
type scope struct {
	tenant    string
	index     coord.IndexID
	flaggedIn uint64
	prefix    string
}

type sweepStage int

const (
	sweepTooEarly sweepStage = iota
	sweepDue
	swept
)

// sweeps is what a coordinator knows of the scopes. It is safe for concurrent use.
type sweeps struct {
	mu      sync.Mutex
	byScope map[scope]*sweep
}

type sweep struct {
	flagSeen time.Time // flagSeen is no earlier than the flag was set.
	done     bool
}

// sweepStage returns what a query that begins now must do. checked is set if the declaration has passed.
func (e *Enforcer) sweepStage(where scope, checked bool) sweepStage {
	switch known := e.sweeps.of(where); {
	case known.done:
		return swept
	case checked || time.Since(known.flagSeen) > e.Cluster.Tenants.PermitLife():
		return sweepDue
	}
	return sweepTooEarly
}

// of returns the state of a scope, and adds the scope if it is new.
func (s *sweeps) of(where scope) sweep {
	s.mu.Lock()
	defer s.mu.Unlock()
	if known := s.byScope[where]; known != nil {
		return *known
	}

	if s.byScope == nil || len(s.byScope) == maxScopes {
		s.byScope = map[scope]*sweep{}
	}
	// The entry outlives the request, whose strings may be part of a larger buffer.
	where.tenant = strings.Clone(where.tenant)
	where.prefix = strings.Clone(where.prefix)
	added := &sweep{flagSeen: time.Now()}
	s.byScope[where] = added
	return *added
}

// finish notes that a query has succeeded which began at the stage sweepDue.
func (s *sweeps) finish(where scope) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if known := s.byScope[where]; known != nil {
		known.done = true
	}
}
