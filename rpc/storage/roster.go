package storage

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"
)

// MaxCoordinatorWait is how long after its start a node waits for all coordinators. One is enough afterwards.
const MaxCoordinatorWait = time.Minute

// Coordinators is a set of coordinators.
type Coordinators struct {
	IDs   []string // IDs are sorted node ids.
	Count int      // Count includes those whose ids are unknown, because they have made no roll call.
}

// Attendance says which coordinators use a node.
type Attendance struct {
	Present  Coordinators
	Complete bool     // Complete is set once all expected coordinators have been present, and stays set.
	Overdue  []string // Overdue has the ids of those that are still missing after MaxCoordinatorWait.
}

// Roster records which coordinators use a node, and decides whether enough have come back since the node's start.
// A coordinator is present from its roll call until its last stream ends. Nothing is kept on disk, so a coordinator
// that is gone is not awaited. A Roster is safe for concurrent use.
type Roster struct {
	local uint64 // local is ServerOptions.Process.

	mu        sync.Mutex
	began     time.Time
	processes map[uint64]*attendee
	expected  *Coordinators // expected is nil until a coordinator has said who runs.
	ready     bool
	complete  bool
}

// attendee is a coordinator's process that has open streams.
type attendee struct {
	streams int
	id      string // id is empty before the roll call, because a stream alone may be a mere probe.
}

func newRoster(local uint64) *Roster {
	return &Roster{local: local, began: time.Now(), processes: map[uint64]*attendee{}}
}

// update makes a change under the lock. It evaluates the roster before and after, so that readiness does not depend
// on when somebody asks for it.
func (r *Roster) update(change func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.evaluate()
	change()
	r.evaluate()
}

// begin starts the time of MaxCoordinatorWait.
func (r *Roster) begin() {
	r.update(func() { r.began = time.Now() })
}

// open records a stream of a process, until the returned function is called.
func (r *Roster) open(process uint64) (end func()) {
	r.countStreams(process, 1)
	return func() { r.countStreams(process, -1) }
}

func (r *Roster) countStreams(process uint64, change int) {
	r.update(func() {
		if r.processes[process] == nil {
			r.processes[process] = new(attendee)
		}
		r.processes[process].streams += change
		if r.processes[process].streams == 0 {
			delete(r.processes, process)
		}
	})
}

// attend records that a process uses the node. It reports false if the process has no stream here.
func (r *Roster) attend(process uint64, id string) (connected bool) {
	r.update(func() {
		if a := r.processes[process]; a != nil {
			a.id = id
			connected = true
		}
	})
	return connected
}

// Expect replaces the set of coordinators for which the node waits.
func (r *Roster) Expect(running Coordinators) {
	r.update(func() { r.expected = &running })
}

// Waive ends the wait, for a node that no coordinator needs.
func (r *Roster) Waive() {
	r.update(func() {
		r.ready = true
		r.complete = true
	})
}

// Attendance returns which coordinators use the node now.
func (r *Roster) Attendance() Attendance {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.evaluate()
	a := Attendance{Present: r.present(), Complete: r.complete}
	if r.ownMissing() {
		a.Present.Count++ // It evidently runs, so other nodes must wait for it.
	}
	if !r.complete && r.late() {
		a.Overdue = r.missing()
	}
	return a
}

// Ready returns for whom the node still waits. Once it has returned nil, it always does.
func (r *Roster) Ready() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.evaluate()
	if r.ready {
		return nil
	}
	switch missing := r.missing(); {
	case len(missing) > 0:
		return fmt.Errorf("since its start, the node has not been reached by %s", strings.Join(missing, ", "))
	case r.reachedFromOutside():
		return errors.New("the node waits for further coordinators")
	default:
		return errors.New("since its start, no coordinator of another process has reached the node")
	}
}

// evaluate sets ready and complete when they are due. It needs the lock, like all methods below.
func (r *Roster) evaluate() {
	if r.complete {
		return
	}
	if r.expected == nil {
		r.ready = r.ready || (r.late() && r.reachedFromOutside())
		return
	}

	alone := r.local != 0 && r.expected.Count <= 1
	if alone || r.reachedFromOutside() {
		named := len(r.expected.IDs) - len(r.missing())
		// A list may be from before this process's coordinator has started.
		r.complete = named >= r.expected.Count && !r.ownMissing()
		r.ready = r.ready || r.complete || r.late()
	}
}

func (r *Roster) late() bool { return time.Since(r.began) >= MaxCoordinatorWait }

// ownMissing reports whether this process has a coordinator that does not use the node.
func (r *Roster) ownMissing() bool {
	own := r.processes[r.local]
	return r.local != 0 && (own == nil || own.id == "")
}

func (r *Roster) reachedFromOutside() bool {
	for process, a := range r.processes {
		if process != r.local && a.id != "" {
			return true
		}
	}
	return false
}

func (r *Roster) present() Coordinators {
	var ids []string
	for _, a := range r.processes {
		if a.id != "" {
			ids = append(ids, a.id)
		}
	}
	slices.Sort(ids)
	ids = slices.Compact(ids) // The streams of a restarted coordinator's former process may linger.
	return Coordinators{IDs: ids, Count: len(ids)}
}

func (r *Roster) missing() []string {
	if r.expected == nil {
		return nil
	}
	present := r.present().IDs
	return slices.DeleteFunc(slices.Clone(r.expected.IDs), func(id string) bool { return slices.Contains(present, id) })
}
