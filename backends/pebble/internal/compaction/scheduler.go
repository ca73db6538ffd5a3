// Package compaction schedules the compactions of a Pebble database.
//
// The command "make test PART=node" tests this package.
package compaction

import (
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

// Scheduler allows every compaction that Pebble wants, except while the callback paused returns true. Pebble's own
// scheduler would repeat a failed compaction at once, and for ever if a table is damaged.
// Pebble asks no scheduler before it drops a table whose keys are all deleted.
type Scheduler struct {
	paused func() bool

	db      pebble.DBForCompaction
	stop    chan struct{}
	wake    chan struct{} // wake makes the scheduler's goroutine look for waiting compactions, and buffers one signal.
	stopped sync.WaitGroup

	mu      sync.Mutex
	running int
}

// NewScheduler returns a scheduler for one database. Compactions wait while the callback, run on any goroutine,
// is true.
func NewScheduler(paused func() bool) *Scheduler {
	return &Scheduler{paused: paused, stop: make(chan struct{}), wake: make(chan struct{}, 1)}
}

// Register implements pebble.CompactionScheduler.
func (s *Scheduler) Register(_ int, db pebble.DBForCompaction) {
	s.db = db
	s.stopped.Go(s.run)
}

// Unregister implements pebble.CompactionScheduler.
func (s *Scheduler) Unregister() {
	close(s.stop)
	s.stopped.Wait()
}

// TrySchedule implements pebble.CompactionScheduler.
func (s *Scheduler) TrySchedule() (bool, pebble.CompactionGrantHandle) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.paused() || s.running >= s.db.GetAllowedWithoutPermission() {
		return false, nil
	}
	s.running++
	return true, s
}

// UpdateGetAllowedWithoutPermission implements pebble.CompactionScheduler.
func (s *Scheduler) UpdateGetAllowedWithoutPermission() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// run starts the compactions that had to wait.
func (s *Scheduler) run() {
	ticker := time.NewTicker(100 * time.Millisecond)
	defer ticker.Stop()
	for {
		select {
		case <-s.stop:
			return
		case <-ticker.C:
		case <-s.wake:
		}
		for s.startWaiting() {
		}
	}
}

func (s *Scheduler) startWaiting() bool {
	allowed, grant := s.TrySchedule()
	if !allowed {
		return false
	}
	if waiting, _ := s.db.GetWaitingCompaction(); waiting && s.db.Schedule(grant) {
		return true
	}
	s.end()
	return false
}

func (s *Scheduler) end() {
	s.mu.Lock()
	s.running--
	s.mu.Unlock()
}

// Done implements pebble.CompactionGrantHandle.
func (s *Scheduler) Done() {
	s.end()
	s.UpdateGetAllowedWithoutPermission()
}

// Started implements pebble.CompactionGrantHandle.
func (*Scheduler) Started() {}

// MeasureCPU implements pebble.CompactionGrantHandle.
func (*Scheduler) MeasureCPU(pebble.CompactionGoroutineKind) {}

// CumulativeStats implements pebble.CompactionGrantHandle.
func (*Scheduler) CumulativeStats(pebble.CompactionGrantHandleStats) {}
