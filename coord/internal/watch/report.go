package watch

import (
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/panics"
)

// announced is a version that waits for reports from a quorum, or for readPause, before the key is read.
type announced struct {
	version coord.Ballot
	reports int
	pause   *time.Timer
	// wanted is unset if only watches that need a permit await the version.
	// They are woken, and read once they have one.
	wanted bool
}

// report takes a change from a node's log, and returns true if the caller must now call prefetch.
//
// Each replica reports a change, but a watch can send nothing before the key has been read. So the feed starts the
// read, and the end of the read wakes the watches. The caller holds mu.
func (f *feed) report(c *coord.KeyChange) bool {
	l := f.reads[c.Key]
	awaited := false
	wanted := false
	if l != nil && l.running {
		return false
	}
	cached := l != nil && includes(&l.Version.Head, c.Version, f.hub.wall)
	for a := range f.audiences.of(c.Key) {
		for w := range a.watches {
			switch {
			case w.lastKey == c.Key && includes(&w.lastVersion, c.Version, f.hub.wall) && w.repeats < minWindow:
				w.repeats++
			case cached, w.behind.Load(): // A read for a watch that is behind would be evicted before its use.
				w.signal()
			case len(w.wake) == 0: // The feed reads no keys for a watch that has not reacted to its last signal.
				awaited = true
				wanted = wanted || !w.needsPermit
			}
		}
	}
	if !awaited {
		return false
	}
	a := f.announced[c.Key]
	if a == nil {
		key := c.Key
		a = &announced{pause: time.AfterFunc(readPause, func() { f.prefetch(key) })}
		f.announced[key] = a
	}
	a.wanted = a.wanted || wanted
	switch order := c.Version.Compare(a.version); {
	case order > 0:
		a.version = c.Version
		a.reports = 1
	case order == 0:
		a.reports++
	}
	return a.reports >= f.quorum && a.pause.Stop()
}

// prefetch starts to read an announced key. If no read can start now, the key's watches take over.
func (f *feed) prefetch(key string) {
	defer panics.Handle(f.fail)
	if l, begun := f.beginPrefetch(key); begun {
		l.start()
	}
}

// beginPrefetch is the part of prefetch that needs the lock. If begun is set, the caller must start the read.
func (f *feed) beginPrefetch(key string) (_ *keyRead, begun bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	a := f.announced[key]
	delete(f.announced, key)
	if a.wanted && f.reading < maxReading {
		l := f.readOf(key)
		begun = !l.running && !includes(&l.Version.Head, a.version, f.hub.wall) && l.begin(a.version, true)
	}
	l := f.reads[key]
	if l == nil || !l.running {
		f.audiences.wake(key)
	}
	return l, begun
}
