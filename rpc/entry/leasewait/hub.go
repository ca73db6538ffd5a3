// Package leasewait lets many requests wait for a lease, or follow the holder, at the cost of one request.
//
// The requests for one lease share a room. The room's observer watches the lease's key, and reads the lease when the
// time is up, because no change log reports that. Waiters stand in line, and only the first waiter competes with
// other coordinators. The package decides only when a waiter tries. Paxos decides who gets the lease, so an
// outdated observation costs an attempt or some time, and never safety.
//
// The tests run with: go test ./ops/test/protocols/parity -run Lease
package leasewait

import (
	"container/list"
	"context"
	"sync"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/guard"
	"github.com/pairdb/coordinator/coord/panics"
)

// ID identifies a lease. Keyspace tells apart the tenants that have had the same id, which must not share a room.
type ID struct{ Tenant, Keyspace, Name string }

// Source is where a Hub learns of leases.
type Source struct {
	// Read returns the newest committed state of a lease.
	Read func(context.Context, ID) (Sighting, error)
	// Watch passes changed keys to send until ctx ends, and always returns an error. Concurrent calls of send are safe.
	Watch func(ctx context.Context, req coord.WatchRequest, send func(coord.WatchUpdate) error) error
}

// Sighting is the state of a lease at one time. LeaseState is the zero value if nobody holds the lease.
type Sighting struct {
	coord.LeaseState
	change coord.ChangeID
	end    time.Time // end is when Left has passed.
}

// Sight decodes a lease that has just been found.
func Sight(found *coord.State) (Sighting, error) {
	l, err := coord.LeaseIn(found)
	if l.Left <= 0 {
		l = coord.LeaseState{}
	}
	return Sighting{l, found.Change, time.Now().Add(l.Left)}, err
}

// after reports whether s is a later state than other: a later change, or the end of the same change.
func (s *Sighting) after(other *Sighting) bool {
	return later(s.change, other.change) || (s.change == other.change && s.Left == 0 && other.Left > 0)
}

// later orders two changes of a lease. Only the changes of one round of Paxos have the same timestamp.
func later(a, b coord.ChangeID) bool {
	return a.Timestamp > b.Timestamp || (a.Timestamp == b.Timestamp && a.Part > b.Part)
}

// differs reports whether more than a renewal lies between two sightings.
func (s *Sighting) differs(other *Sighting) bool {
	return s.Token != other.Token || s.Value != other.Value
}

// Hub has the rooms of one coordinator. A Hub is safe for concurrent use.
type Hub struct {
	source Source

	mu      sync.Mutex // mu also guards all rooms.
	rooms   map[ID]*room
	members int
}

// New returns a Hub, which has goroutines only while requests wait or follow.
func New(source Source) *Hub { return &Hub{source: source, rooms: map[ID]*room{}} }

// Members returns the number of waiters and followers.
func (h *Hub) Members() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.members
}

// room is what the waiters and followers of one lease share.
type room struct {
	hub      *Hub
	id       ID
	ctx      context.Context // ctx ends when the last member leaves, or with the error of the observer.
	end      context.CancelCauseFunc
	members  int
	observed bool // observed is set once the observer has been started.

	seen      Sighting      // seen is the observer's last result.
	sightings int           // sightings counts the observer's results.
	changed   chan struct{} // changed is closed and replaced with each sighting.

	line list.List         // line has a *Place for each waiter, in the order in which they began to wait.
	kept map[string]*Place // kept has the places whose holders are between two requests.
	// The waiters assume that holder has the lease until the time taken. Attempts update these fields too.
	holder string
	taken  time.Time
}

// enter adds a member to the room of a lease. The caller holds mu.
func (h *Hub) enter(id ID) *room {
	r := h.rooms[id]
	if r == nil || r.ctx.Err() != nil {
		r = &room{hub: h, id: id, changed: make(chan struct{}), kept: map[string]*Place{}}
		r.ctx, r.end = context.WithCancelCause(guard.With(context.Background(), guard.Keyspace(id.Keyspace)))
		h.rooms[id] = r
	}
	r.members++
	h.members++
	return r
}

func (r *room) leave() {
	h := r.hub
	h.mu.Lock()
	defer h.mu.Unlock()
	h.members--
	r.members--
	if r.members == 0 {
		r.end(nil)
		if h.rooms[r.id] == r {
			delete(h.rooms, r.id)
		}
	}
}

// observe starts the observer, unless the observer runs. The caller holds mu.
func (r *room) observe() {
	if r.observed {
		return
	}
	r.observed = true
	updates := make(chan coord.WatchUpdate)
	request := coord.WatchRequest{Tenant: r.id.Tenant, Prefix: coord.LeaseKey(r.id.Name), Lease: true, FromNow: true}
	go func() {
		defer panics.Handle(r.end)
		r.end(r.hub.source.Watch(r.ctx, request, func(u coord.WatchUpdate) error {
			select {
			case updates <- u:
			case <-r.ctx.Done():
			}
			return r.ctx.Err()
		}))
	}()
	go func() {
		defer panics.Handle(r.end)
		r.end(r.track(updates))
	}()
}

// silence is how long the observer trusts a watch that sends nothing, not even its heartbeat. The read that follows
// fails on a coordinator that is cut off from the storage nodes, and so sends waiters and followers elsewhere.
const silence = heartbeat + 5*time.Second

// track publishes the states of the lease until the room ends or a read fails.
func (r *room) track(updates <-chan coord.WatchUpdate) error {
	var last Sighting
	var expiry <-chan time.Time
	// While incomplete is set, the watch may not report all changes since the last sighting.
	for incomplete := true; ; {
		var u coord.WatchUpdate
		read := true
		select {
		case <-r.ctx.Done():
			return nil
		case <-expiry:
		case <-time.After(silence):
		case u = <-updates:
			read = incomplete
			incomplete = u.Resync
		}
		var next Sighting
		var err error
		switch {
		case read:
			next, err = r.hub.source.Read(r.ctx, r.id)
			if later(last.change, next.change) {
				next.change = last.change // The lease's tombstone has been collected.
			}
		case len(u.Keys) > 0 && later(u.Keys[0].Version.Change(), last.change):
			v := &u.Keys[0].Version // The version is new, so an age of 0 overestimates Left only slightly.
			next, err = Sight(&coord.State{Exists: v.HasValue(), Value: v.Value, Change: v.Change()})
		default:
			continue
		}
		if err != nil {
			return err
		}
		last = next
		expiry = nil
		if last.Left > 0 {
			expiry = time.After(last.Left)
		}
		r.publish(last)
	}
}

func (r *room) publish(s Sighting) {
	r.hub.mu.Lock()
	defer r.hub.mu.Unlock()
	close(r.changed)
	r.changed = make(chan struct{})
	r.seen = s
	r.sightings++
	r.assume(s.Holder, s.end)
}

// heartbeat is how often a follower gets the state of an unchanged lease, to tell a quiet lease from a broken stream.
const heartbeat = 15 * time.Second

// Follow passes first to send, and then later states of the lease, until ctx ends or an error occurs.
// The caller must have read first from the Source. A slow follower skips states, and delays nobody.
func (h *Hub) Follow(ctx context.Context, id ID, first Sighting, send func(coord.LeaseState) error) error {
	h.mu.Lock()
	r := h.enter(id)
	r.observe()
	h.mu.Unlock()
	defer r.leave()
	ticker := time.NewTicker(heartbeat)
	defer ticker.Stop()
	for last, due := first, true; ; {
		h.mu.Lock()
		seen := r.seen
		changed := r.changed
		h.mu.Unlock()
		if seen.after(&last) {
			last, due = seen, due || seen.differs(&last)
		}
		if due {
			state := last.LeaseState
			state.Left = min(state.Left, max(time.Until(last.end), time.Millisecond))
			if err := send(state); err != nil {
				return err
			}
		}
		select {
		case <-changed:
			due = false
		case <-ticker.C:
			due = true
		case <-r.ctx.Done():
			return context.Cause(r.ctx)
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
