package pebble

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/coord/backoff"
)

// warnEvery is the least time between two warnings, because Pebble retries failed work continuously.
const warnEvery = 10 * time.Second

// logger turns Pebble's errors into warnings of the node, and makes Pebble pause before it retries failed work.
type logger struct {
	files *files
	warn  func(error)

	pauses    context.Context // pauses ends when the database is about to be closed.
	endPauses context.CancelFunc

	// The times of the last background error and the last warning are in Unix nanoseconds.
	lastError, lastWarning atomic.Int64
	// statsLoaded is set once Pebble has read the statistics of all tables that existed at the start.
	statsLoaded atomic.Bool

	mu               sync.Mutex
	compactionErrors []error // compactionErrors has those that Pebble has yet to pass to jobFailed.
}

func newLogger(files *files, warn func(error)) *logger {
	pauses, endPauses := context.WithCancel(context.Background())
	return &logger{files: files, warn: warn, pauses: pauses, endPauses: endPauses}
}

func (l *logger) listener() *pebble.EventListener {
	return &pebble.EventListener{
		BackgroundError:  l.jobFailed,
		CompactionEnd:    l.compactionEnded,
		TableStatsLoaded: func(pebble.TableStatsInfo) { l.statsLoaded.Store(true) },
	}
}

func (*logger) Infof(string, ...any) {}

func (l *logger) Errorf(format string, args ...any) { l.background(fmt.Errorf(format, args...)) }

// Fatalf stops the node, because Pebble has found an inconsistency. Pebble requires that Fatalf does not return.
func (l *logger) Fatalf(format string, args ...any) {
	l.files.inconsistent.Store(true)
	l.files.freeze(fmt.Errorf("storage engine: "+format, args...))
	runtime.Goexit()
}

// jobFailed runs on the goroutine of a background job that has failed.
func (l *logger) jobFailed(err error) {
	// A compaction that waited here would block the whole database. The scheduler delays the next one instead.
	if l.takeCompactionError(err) || l.statsLoaded.Load() {
		l.background(err)
		return
	}

	// The job that loads the statistics has no scheduler, so it waits here. Compactions go on, because a table
	// may stay unreadable for days.
	l.report(err)
	backoff.Sleep(l.pauses, retryAfter)
}

func (l *logger) compactionEnded(info pebble.CompactionInfo) {
	if info.Err == nil || errors.Is(info.Err, pebble.ErrCancelledCompaction) {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.compactionErrors = append(l.compactionErrors, info.Err)
}

// takeCompactionError reports whether a compaction has ended with an error, and forgets that compaction.
func (l *logger) takeCompactionError(err error) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	i := slices.IndexFunc(l.compactionErrors, func(failed error) bool { return errors.Is(err, failed) })
	if i < 0 {
		return false
	}
	l.compactionErrors = slices.Delete(l.compactionErrors, i, i+1)
	return true
}

// background reports an error of Pebble's background work, and pauses compactions.
func (l *logger) background(err error) {
	l.lastError.Store(time.Now().UnixNano())
	l.report(err)
}

// report warns of an error, at most once in warnEvery.
func (l *logger) report(err error) {
	now := time.Now().UnixNano()
	lastWarning := l.lastWarning.Load()

	// After the node has failed, Pebble's errors are only consequences of that failure.
	if now-lastWarning < int64(warnEvery) || l.files.failure() != nil {
		return
	}
	first := l.lastWarning.CompareAndSwap(lastWarning, now)
	if first {
		l.warn(layout.Explain(err))
	}
}

// paused reports whether compactions must wait: after a recent background error, or while the node is not running.
// A compaction that starts during a failing pebble.Open would crash the process.
func (l *logger) paused() bool {
	return !l.files.running.Load() || l.files.failure() != nil ||
		time.Now().UnixNano()-l.lastError.Load() < int64(retryAfter)
}
