// Package snapshot keeps the snapshots that a storage node takes for backups (see coord.HoldRequest).
//
// A Table holds the open snapshots, in memory. A History remembers on disk which snapshots belong to the disk's past.
// Pins keeps the placeholders that the next incremental backup must see.
// The invariant of a Table: a snapshot that has ended is never read, and the attempt is an error.
//
// The command "make test PART=node" tests this package.
package snapshot

import (
	"fmt"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/coord"
)

// abandonedAfter is how long a snapshot must have been idle before a new snapshot may take the place in a full Table.
// So backups that were killed do not block the next backup, and running backups do not displace each other.
const abandonedAfter = 5 * time.Second

// Snapshot is an open snapshot of the database.
type Snapshot struct {
	*pebble.Snapshot
	Mark    coord.NodeMark
	Indexed bool   // Indexed is set if the snapshot's index by keyspace is complete.
	MinFree uint64 // MinFree is the free disk space, in bytes, below which the snapshot ends.

	released chan struct{} // released is closed to let the node commit again.
	holding  bool          // holding is set while the node waits for the channel released.
	users    int           // users counts the running reads, plus one while the snapshot is in the Table.
	used     time.Time
}

// Table holds the open snapshots of a node. The zero Table is empty. Table is safe for concurrent use.
type Table struct {
	mu   sync.Mutex
	open map[coord.SnapshotID]*Snapshot
	// overtaken is the last snapshot that was released before being taken. Nobody would end the hold of that snapshot.
	overtaken   coord.SnapshotID
	taken, lost uint64
	paused      time.Duration
}

var (
	errUnknown = fmt.Errorf("%w: the node has restarted, or has ended the snapshot because it was idle, "+
		"or the disk was filling up or damaged",
		coord.ErrSnapshotLost)
	errNotHeld = fmt.Errorf("%w: the node was not holding its commits when it was released", coord.ErrSnapshotLost)
	errFull    = fmt.Errorf("%w: %d backups are in progress", coord.ErrOverloaded, coord.MaxSnapshots)
)

// Hold adds a snapshot, calls added, and blocks until Release, the limit or the end of the channel stop. The caller
// is the goroutine that commits. Hold takes over s, and closes s after an error.
func (t *Table) Hold(s *Snapshot, limit time.Duration, stop <-chan struct{}, added func()) error {
	began := time.Now()
	s.released = make(chan struct{})
	s.holding = true
	s.users = 1
	s.used = began
	if err := t.add(s); err != nil {
		_ = s.Close() // Closing a snapshot only frees memory.
		return err
	}
	added()
	timer := time.NewTimer(limit)
	defer timer.Stop()
	select {
	case <-s.released:
	case <-timer.C:
	case <-stop:
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.paused += time.Since(began)
	if s.holding {
		t.lose(s)
	}
	return nil
}

func (t *Table) add(s *Snapshot) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if id := s.Mark.Snapshot; id == t.overtaken || t.open[id] != nil {
		return errNotHeld
	}
	if len(t.open) == coord.MaxSnapshots {
		idlest := s
		for _, other := range t.open {
			if other.used.Before(idlest.used) {
				idlest = other
			}
		}
		if s.used.Sub(idlest.used) < abandonedAfter {
			return errFull
		}
		t.lose(idlest)
	}
	if t.open == nil {
		t.open = map[coord.SnapshotID]*Snapshot{}
	}
	t.open[s.Mark.Snapshot] = s
	t.taken++
	return nil
}

// Release ends Hold. The error is coord.ErrSnapshotLost unless Hold was still blocking.
func (t *Table) Release(id coord.SnapshotID) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.open[id]
	if s == nil || !s.holding {
		t.overtaken = id
		return errNotHeld
	}
	s.release()
	return nil
}

func (s *Snapshot) release() {
	if s.holding {
		s.holding = false
		close(s.released)
	}
}

// Read calls read with a snapshot, which stays open until read returns. An unknown id causes coord.ErrSnapshotLost.
func (t *Table) Read(id coord.SnapshotID, read func(*Snapshot) error) error {
	t.mu.Lock()
	s := t.open[id]
	if s == nil {
		t.mu.Unlock()
		return errUnknown
	}
	s.users = s.users + 1
	s.used = time.Now()
	t.mu.Unlock()
	defer func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		s.leave()
	}()
	return read(s)
}

func (s *Snapshot) leave() {
	s.users--
	if s.users == 0 {
		_ = s.Close() // Closing a snapshot only frees memory.
	}
}

// End ends a snapshot, if the snapshot is open.
func (t *Table) End(id coord.SnapshotID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if s := t.open[id]; s != nil {
		t.remove(s)
	}
}

func (t *Table) remove(s *Snapshot) {
	delete(t.open, s.Mark.Snapshot)
	s.release()
	s.leave()
}

func (t *Table) lose(s *Snapshot) {
	t.remove(s)
	t.lost++
}

// EndAll ends all snapshots. The caller must keep reads from running if the database is about to be changed under them.
func (t *Table) EndAll() { t.endIf(func(*Snapshot) bool { return true }) }

// Expire ends the snapshots that have been idle for too long, or whose MinFree is above the disk's free bytes.
// The result is the number of ended snapshots.
func (t *Table) Expire(now time.Time, free uint64) int {
	return t.endIf(func(s *Snapshot) bool { return now.Sub(s.used) > coord.SnapshotIdleTime || free < s.MinFree })
}

func (t *Table) endIf(ends func(*Snapshot) bool) (ended int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, s := range t.open {
		if ends(s) {
			t.lose(s)
			ended++
		}
	}
	return ended
}

// Stats returns the figures of the snapshots.
func (t *Table) Stats() coord.SnapshotStats {
	t.mu.Lock()
	defer t.mu.Unlock()
	return coord.SnapshotStats{Open: len(t.open), Taken: t.taken, Lost: t.lost, Paused: t.paused}
}
