package changelog

import (
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// Waiter waits for a change that matches a filter. The log compares each commit's keys with the filter in memory,
// so the changes of other keys wake nobody, and are never read back.
type Waiter struct {
	Began uint64 // Began is where the log ended when the wait began.

	log      *Log
	keyspace *watchedKeyspace
	filter   coord.KeyFilter
	woken    chan struct{}
	passed   uint64 // No change after Began, up to this position, matches the filter. Log.mu guards passed.
}

// Await starts a wait at the end of a keyspace's log, or returns nil if the keyspace is not watched.
// The caller must call Waiter.Stop.
func (l *Log) Await(keyspace string, filter coord.KeyFilter) *Waiter {
	l.mu.Lock()
	defer l.mu.Unlock()
	k := l.keyspaces[keyspace]
	if k == nil {
		return nil
	}
	k.asked = time.Now()
	w := &Waiter{Began: k.durable, log: l, keyspace: k, filter: filter, woken: make(chan struct{}), passed: k.durable}
	k.waiters = append(k.waiters, w)
	return w
}

// Woken returns a channel that is closed at a matching change, or when the watcher should learn its position.
func (w *Waiter) Woken() <-chan struct{} { return w.woken }

// Stop ends the wait, and returns a position up to which no change since Began matches. Stop may be called again.
func (w *Waiter) Stop() (passed uint64) {
	w.log.mu.Lock()
	defer w.log.mu.Unlock()
	w.keyspace.wakeIf(func(other *Waiter) bool { return other == w })
	return w.passed
}

// pass moves the waiter over the changes that its filter leaves out, and reports whether a change matches.
func (w *Waiter) pass(changes []coord.KeyChange) (matched bool) {
	for i := range changes {
		if w.filter.Matches(changes[i].Key) {
			return true
		}
		w.passed = changes[i].At
	}
	return false
}

// wakeIf wakes and removes the waiters that are due. The caller holds Log.mu.
func (k *watchedKeyspace) wakeIf(due func(*Waiter) bool) {
	k.waiters = slices.DeleteFunc(k.waiters, func(w *Waiter) bool {
		if !due(w) {
			return false
		}
		close(w.woken)
		return true
	})
}

func (k *watchedKeyspace) wakeAll() { k.wakeIf(func(*Waiter) bool { return true }) }
