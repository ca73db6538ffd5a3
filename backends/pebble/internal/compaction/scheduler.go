package pebble

import (
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

// compactionScheduler lets Pebble run as many compactions as it wants to, except while
// paused reports true. Pebble's own scheduler would repeat a failed compaction at once, and
// forever if a table is damaged.
type compactionScheduler struct {
	paused func() bool

	db      pebble.DBForCompaction
	stop    chan struct{}
	wake    chan struct{} // capacity 1
	stopped sync.WaitGroup

	mu      sync.Mutex
	running int
}

func newCompactionScheduler(paused func() bool) *compactionScheduler {
	return &compactionScheduler{paused: paused, stop: make(chan struct{}), wake: make(chan struct{}, 1)}
}

// Register implements pebble.CompactionScheduler.
func (s *compactionScheduler) Register(_ int, db pebble.DBForCompaction) {
	s.db = db
	s.stopped.Go(s.run)
}

// Unregister implements pebble.CompactionScheduler.
func (s *compactionScheduler) Unregister() {
	close(s.stop)
	s.stopped.Wait()
}

// TrySchedule implements pebble.CompactionScheduler.
func (s *compactionScheduler) TrySchedule() (bool, pebble.CompactionGrantHandle) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.paused() || s.running >= s.db.GetAllowedWithoutPermission() {
		return false, nil
	}
	s.running++
	return true, s
}

// UpdateGetAllowedWithoutPermission implements pebble.CompactionScheduler.
func (s *compactionScheduler) UpdateGetAllowedWithoutPermission() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// run starts the compactions that had to wait.
func (s *compactionScheduler) run() {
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

func (s *compactionScheduler) startWaiting() bool {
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

func (s *compactionScheduler) end() {
	s.mu.Lock()
	s.running--
	s.mu.Unlock()
}

// Done implements pebble.CompactionGrantHandle.
func (s *compactionScheduler) Done() {
	s.end()
	s.UpdateGetAllowedWithoutPermission()
}

// Started implements pebble.CompactionGrantHandle.
func (*compactionScheduler) Started() {}

// MeasureCPU implements pebble.CompactionGrantHandle.
func (*compactionScheduler) MeasureCPU(pebble.CompactionGoroutineKind) {}

// CumulativeStats implements pebble.CompactionGrantHandle.
func (*compactionScheduler) CumulativeStats(pebble.CompactionGrantHandleStats) {}
