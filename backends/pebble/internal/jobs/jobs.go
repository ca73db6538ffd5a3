// Package jobs runs and paces the background work of a storage node, and keeps its progress for the metrics.
//
// Each Job has its own goroutine, so a long one delays no other. All run the same loop, with one rule for failures.
//
// A Pass works in short steps, and rests after each. The rest keeps it below BytesPerSecond, and is longer while
// the node serves clients.
package jobs

import (
	"context"
	"maps"
	"sync"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
)

const (
	// BytesPerSecond limits what one job reads or rewrites.
	BytesPerSecond = 64 << 20

	// While the node serves clients, a job rests for yieldFactor times as long as it has worked.
	// maxYield limits that, because a step may have been slow only by waiting for the disk.
	yieldFactor = 2
	maxYield    = time.Second
)

// Set has the running jobs of one node. Set is safe for concurrent use.
type Set struct {
	calls func() uint64

	mu       sync.Mutex
	progress coord.JobProgress
}

// NewSet returns a Set. calls returns a counter that rises whenever the node reads or writes a key for a caller.
func NewSet(calls func() uint64) *Set { return &Set{calls: calls, progress: coord.JobProgress{}} }

// Progress returns the progress of each job that has run since the node's start.
func (s *Set) Progress() coord.JobProgress {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.progress)
}

// Pass is one run of a job through its work. It belongs to one goroutine.
type Pass struct {
	set  *Set
	name string

	stepBegan time.Time
	calls     uint64 // calls is the node's counter at the end of the previous step.
}

// Begin starts a pass of the named job, and its first step. The name becomes the label of a metric.
func (s *Set) Begin(name string) *Pass {
	return &Pass{set: s, name: name, stepBegan: time.Now(), calls: s.calls()}
}

// Report records which part of the pass is done, from 0 to 1.
func (p *Pass) Report(done float64) {
	p.set.mu.Lock()
	defer p.set.mu.Unlock()
	p.set.progress[p.name] = min(max(done, 0), 1)
}

// Rest pauses after a step that has read or rewritten the given bytes. It fails only if ctx ends.
func (p *Pass) Rest(ctx context.Context, bytes int64) error {
	worked := time.Since(p.stepBegan)
	pause := time.Duration(float64(bytes)/BytesPerSecond*float64(time.Second)) - worked

	calls := p.set.calls()
	if calls != p.calls {
		pause = max(pause, min(yieldFactor*worked, maxYield))
	}
	p.calls = calls

	if pause > 0 {
		backoff.Sleep(ctx, pause)
	}
	p.stepBegan = time.Now()
	return ctx.Err()
}
