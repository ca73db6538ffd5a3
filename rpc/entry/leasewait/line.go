package leasewait

import (
	"container/list"
	"context"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/internal/stream"
)

// Place is one waiter's place in the line for a lease. A Place is not safe for concurrent use.
type Place struct {
	room      *room
	element   *list.Element
	holder    string
	since     time.Time
	expiry    *time.Timer // expiry ends a place that is kept.
	wake      stream.Signal
	sightings int // sightings is room.sightings as of the waiter's last turn.
}

// Join puts a holder in the line for a lease, behind all who began to wait no later than since, and reports whether
// the holder has to wait for a turn. A holder gets back a place that was kept. The caller must call Leave or Keep.
func (h *Hub) Join(id ID, holder string, since time.Time) (p *Place, behind bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if r := h.rooms[id]; r != nil && r.ctx.Err() == nil && r.kept[holder] != nil && r.kept[holder].expiry.Stop() {
		p = r.kept[holder]
		delete(r.kept, holder)
		return p, !p.hasTurn()
	}
	p = &Place{room: h.enter(id), holder: holder, since: since, wake: make(stream.Signal, 1)}
	p.element = p.room.line.PushBack(p)
	for e := p.element.Prev(); e != nil && e.Value.(*Place).since.After(since); e = p.element.Prev() {
		p.room.line.MoveBefore(p.element, e)
	}
	return p, !p.hasTurn()
}

// keepTime is how long a place stays between two requests of a waiter. A free lease waits for the waiter meanwhile.
const keepTime = 500 * time.Millisecond

// Keep is like Leave, for a waiter who is about to Join again.
func (p *Place) Keep() {
	p.room.hub.mu.Lock()
	defer p.room.hub.mu.Unlock()
	p.room.kept[p.holder] = p
	p.expiry = time.AfterFunc(keepTime, p.Leave)
}

// hasTurn reports whether an attempt is likely to succeed. The lease's own holder need not wait. The caller holds mu.
func (p *Place) hasTurn() bool {
	if r := p.room; time.Now().Before(r.taken) {
		return r.holder == p.holder
	}
	return p.element.Prev() == nil
}

// Wait returns the zero state when the waiter should try to acquire the lease. At the time end, Wait returns the
// holder and the remaining time instead, if another holder is known to have the lease.
func (p *Place) Wait(ctx context.Context, end time.Time) (other coord.LeaseState, err error) {
	r := p.room
	for {
		r.hub.mu.Lock()
		turn := p.hasTurn()
		pause := time.Until(end)
		p.sightings = r.sightings
		other = coord.LeaseState{Holder: r.holder, Left: time.Until(r.taken)}
		if !turn {
			r.observe() // The observer starts only now, so that a free lease costs no watch.
		}
		if p.element.Prev() == nil {
			pause = min(pause, other.Left)
		}
		r.hub.mu.Unlock()
		switch {
		case ctx.Err() != nil:
			return coord.LeaseState{}, ctx.Err()
		case r.ctx.Err() != nil:
			return coord.LeaseState{}, context.Cause(r.ctx)
		case turn:
			return coord.LeaseState{}, nil
		case !time.Now().Before(end):
			return other, nil
		}
		select {
		case <-p.wake:
		case <-time.After(pause):
		case <-r.ctx.Done():
		case <-ctx.Done():
		}
	}
}

// First reports whether the waiter is the first in the line. Another waiter may only renew a lease.
func (p *Place) First() bool {
	p.room.hub.mu.Lock()
	defer p.room.hub.mu.Unlock()
	return p.element.Prev() == nil
}

// Found tells the line who has the lease after the waiter's attempt, and for how long.
func (p *Place) Found(holder string, left time.Duration) {
	r := p.room
	r.hub.mu.Lock()
	defer r.hub.mu.Unlock()
	if r.sightings == p.sightings { // Otherwise the observer may already have reported the end of that lease.
		r.assume(holder, time.Now().Add(left))
	}
}

// Leave gives up the place.
func (p *Place) Leave() {
	r := p.room
	r.hub.mu.Lock()
	r.line.Remove(p.element)
	if r.kept[p.holder] == p {
		delete(r.kept, p.holder)
	}
	r.assume(r.holder, r.taken)
	r.hub.mu.Unlock()
	r.leave()
}

// assume records who has the lease, and wakes the first waiter and a new holder's waiters. The caller holds mu.
func (r *room) assume(holder string, until time.Time) {
	all := holder != r.holder && holder != ""
	r.holder = holder
	r.taken = until
	for e := r.line.Front(); e != nil && (all || e.Prev() == nil); e = e.Next() {
		if p := e.Value.(*Place); e.Prev() == nil || p.holder == holder {
			p.wake.Notify()
		}
	}
}
