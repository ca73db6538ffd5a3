// Package turns lets the requests of one coordinator take turns, if they all want the first keys of the same queue.
//
// Thirty workers that search at once find the same job, and 29 of them have worked in vain. So they wait in a line,
// and go in small groups. Each member searches for as many keys as its whole group takes. The members' transactions
// then share a commit, in which each takes the first keys that the others have left.
//
// Only speed depends on this package. The price is that a line serves one group at a time.
//
// The command "go test ./rpc/entry/turns" tests this package.
package turns

import (
	"context"
	"slices"
	"sync"
	"time"
)

// maxHold is how long a group holds back those behind it. One of its members may be a long scan.
const maxHold = 500 * time.Millisecond

// Name identifies a line.
type Name struct{ Tenant, Prefix string }

// Lines has the lines in which requests wait now. The zero value is ready, and safe for concurrent use.
type Lines struct {
	mu     sync.Mutex
	byName map[Name]*line
}

// line exists while one of its groups holds back the others.
type line struct {
	name    Name
	current *group
	waiting []*Turn
	room    int // room is how many keys the members of a group may take together. The first may take any number.
	// stalled is set if the last group was overdue. Those who wait are then slow for another cause than their number.
	stalled bool
}

// group is the turns that have begun together.
type group struct {
	keys    int
	running int
	overdue *time.Timer
}

// Turn is the place of one request in a line.
type Turn struct {
	lines *Lines
	line  *line
	keys  int
	begun chan struct{}
	group *group // group is nil while the request waits.
}

// Await waits for the turn of a request that takes a number of keys. The result is nil if ctx ends first, and the
// line is too long. Otherwise the caller must call End.
func (ls *Lines) Await(ctx context.Context, name Name, keys int) *Turn {
	t := &Turn{lines: ls, keys: keys, begun: make(chan struct{})}
	ls.join(name, t)
	select {
	case <-t.begun:
		return t
	case <-ctx.Done():
	}

	ls.mu.Lock()
	defer ls.mu.Unlock()
	if t.group != nil {
		return t // Its group has begun meanwhile, and counts on its End.
	}
	t.line.waiting = slices.DeleteFunc(t.line.waiting, func(other *Turn) bool { return other == t })
	if !t.line.stalled {
		return nil
	}

	// The request goes on alone, so that its client learns the true cause of the delay.
	t.group = &group{keys: t.keys, running: 1}
	return t
}

func (ls *Lines) join(name Name, t *Turn) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if ls.byName == nil {
		ls.byName = map[Name]*line{}
	}
	if ls.byName[name] == nil {
		ls.byName[name] = &line{name: name}
	}

	t.line = ls.byName[name]
	t.line.waiting = append(t.line.waiting, t)
	if t.line.current == nil {
		ls.advance(t.line)
	}
}

// advance begins the next group of a line, or drops a line in which nobody waits. The caller holds ls.mu.
func (ls *Lines) advance(l *line) {
	l.current = nil
	if len(l.waiting) == 0 {
		delete(ls.byName, l.name)
		return
	}

	g := new(group)
	for _, t := range l.waiting {
		if g.running > 0 && g.keys+t.keys > l.room {
			break
		}
		g.running++
		g.keys += t.keys
	}
	for _, t := range l.waiting[:g.running] {
		t.group = g
		close(t.begun)
	}
	l.waiting = slices.Delete(l.waiting, 0, g.running)

	l.current = g
	g.overdue = time.AfterFunc(maxHold, func() {
		ls.mu.Lock()
		defer ls.mu.Unlock()
		if l.current == g {
			l.stalled = true
			ls.advance(l)
		}
	})
}

// Others returns how many keys the other members of the turn's group take.
func (t *Turn) Others() int { return t.group.keys - t.keys }

// End ends a turn, and says how many keys the members of a later group may take together.
func (t *Turn) End(room int) {
	t.lines.mu.Lock()
	defer t.lines.mu.Unlock()
	t.line.room = room
	t.group.running--
	if t.group.running == 0 && t.line.current == t.group {
		t.group.overdue.Stop()
		t.line.stalled = false
		t.lines.advance(t.line)
	}
}
