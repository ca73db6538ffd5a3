package protocol

import (
	"errors"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// An update with a coord.Invitation lets one later request join, until the functions have run. To the replicas, such a
// round is only a slow one: a competing proposer still wins by its higher ballot, and a newer ring by its epoch.
//
// An update that was started only for that request (UpdateRequest.Gated) waits at a gate between its two phases.

// invitationTrips is for how many usual round trips after its start an update can be joined. The request that joins
// shares the update's deadline, and so must not join one that is stuck.
const invitationTrips = 8

var errNobodyJoined = errors.New("no request has joined the prepared round")

// invite starts the time in which a request may join.
func (e *Update) invite(now Instant) {
	c := &e.proposer
	e.gated = e.requests[0].Gated
	e.invitesUntil = now.Add(min(invitationTrips*c.roundTrip, time.Duration(c.deadline-now)/4))
}

// Join adds a request to a running update if the update invites it, and reports whether it has done so.
func (e *Update) Join(t *UpdateRequest, now Instant) bool {
	if e.done || e.results != nil || len(e.requests) > 1 || now >= e.invitesUntil {
		return false
	}
	host, guest := &e.requests[0].Request, &t.Request
	invited := guest.Joins == host.Invites && guest.Joins != coord.Invitation{}
	if !invited || guest.Fence != host.Fence {
		return false
	}
	e.requests = append(e.requests, t)
	return true
}

// OpenGate lets a gated update continue, with or without a request that has joined.
func (e *Update) OpenGate(now Instant, fx *Effects) {
	c := &e.proposer
	e.gated = false
	if now >= e.givesUpAt() {
		e.giveUp(fx)
	} else if c.stage == proposerAtGate && !c.outdated {
		c.decide(now, fx)
		e.settle(fx)
	}
}

// givesUpAt returns when a gated update ends because no request has joined, or Never.
func (e *Update) givesUpAt() Instant {
	if e.done || len(e.requests) > 1 || !e.requests[0].Gated {
		return Never
	}
	return e.invitesUntil
}

func (e *Update) giveUp(fx *Effects) {
	e.proposer.release(fx)
	e.Cancel(errNobodyJoined, fx)
}

// promised continues a Paxos round whose ballot a majority has promised.
func (c *proposer) promised(now Instant, fx *Effects) {
	if e, ok := c.chooser.(*Update); ok && e.gated {
		c.stage, c.resumeAt = proposerAtGate, c.deadline
		return
	}
	c.decide(now, fx)
}
