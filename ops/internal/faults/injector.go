// Package faults injects faults into a cluster that runs in one process, for the tests of
// applications: storage nodes stop, responses get lost, and time jumps forward.
//
// The engine and the stores are unchanged. An Injector only wraps the calls to storage nodes, the responses of the
// engine, and the readings of clocks.
//
// The command "go test ./ops/pairdbtest" tests this package.
package faults

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
)

var (
	// ErrArgument marks an error that says what an argument should have been.
	ErrArgument = errors.New("invalid argument")
	// ErrUnsupported marks an error that says why a fault cannot be injected into this cluster.
	ErrUnsupported = errors.New("not possible with this cluster")
)

// maxOffset keeps the clock plus the longest TTL within 64 bits of nanoseconds.
const maxOffset = 100 * 365 * 24 * time.Hour

// Injector holds the faults of one cluster. An Injector is safe for concurrent use.
type Injector struct {
	started time.Time
	offset  atomic.Int64 // offset is how many nanoseconds all clocks are ahead.
	losses  atomic.Int64 // losses counts the responses that are still to be lost.
	stopped map[string]*atomic.Bool

	advancing sync.Mutex
	advanced  chan struct{} // advanced is closed and replaced when the clocks move forward. advancing guards the field.
	life      context.Context
	end       context.CancelFunc
}

// New returns an Injector without faults, for storage nodes with these ids.
func New(nodes []string) *Injector {
	f := &Injector{started: time.Now(), advanced: make(chan struct{}), stopped: map[string]*atomic.Bool{}}
	f.life, f.end = context.WithCancel(context.Background())
	for _, id := range nodes {
		f.stopped[id] = new(atomic.Bool)
	}
	return f
}

// Close ends the watches of the wrapped engine with coord.ErrShuttingDown. Close also starts all stopped nodes,
// so that no waiting operation delays the engine's shutdown.
func (f *Injector) Close() {
	f.end()
	for _, stopped := range f.stopped {
		stopped.Store(false)
	}
}

// SetStopped makes a storage node unreachable, or reachable again. A stopped node keeps all data.
func (f *Injector) SetStopped(id string, stopped bool) error {
	node := f.stopped[id]
	if node == nil {
		return fmt.Errorf("%w: node is %.100q, want one of the embedded storage nodes [%s]",
			ErrArgument, id, strings.Join(slices.Sorted(maps.Keys(f.stopped)), ", "))
	}
	node.Store(stopped)
	return nil
}

// Stopped maps the id of each storage node to whether the node is stopped.
func (f *Injector) Stopped() map[string]bool {
	all := map[string]bool{}
	for id, stopped := range f.stopped {
		all[id] = stopped.Load()
	}
	return all
}

// LoseResponses makes the next writes take effect and then fail as coord.InDoubt. The count replaces an earlier count.
func (f *Injector) LoseResponses(count int) error {
	if count < 0 {
		return fmt.Errorf("%w: count is %d, want 0 or more", ErrArgument, count)
	}
	f.losses.Store(int64(count))
	return nil
}

// Advance moves the cluster's wall clock and the storage nodes' monotonic clock forward.
func (f *Injector) Advance(by time.Duration) error {
	f.advancing.Lock()
	defer f.advancing.Unlock()
	if left := maxOffset - f.Offset(); by < 0 || by > left {
		return fmt.Errorf("%w: advance is %v, want 0s to %v: clocks only move forward, by at most 100 years in all",
			ErrArgument, by, left)
	}
	f.offset.Add(int64(by))
	close(f.advanced)
	f.advanced = make(chan struct{})
	return nil
}

// Offset returns how far the clocks are ahead of the machine's.
func (f *Injector) Offset() time.Duration { return time.Duration(f.offset.Load()) }

// Wall is the wall clock of the cluster.
func (f *Injector) Wall() time.Time { return time.Now().Round(0).Add(f.Offset()) }

// Clock is the monotonic clock of the storage nodes, which decides when leases expire.
func (f *Injector) Clock() time.Duration { return time.Since(f.started) + f.Offset() }

// Replica wraps a storage node, so that SetStopped can stop the node.
func (f *Injector) Replica(id string, r coord.Replica) coord.Replica {
	return &node{r, f.stopped[id]}
}
