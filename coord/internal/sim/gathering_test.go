package sim

import (
	"cmp"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/protocol"
)

// TestGatherings runs the simulation with plain writes that share their calls.
func TestGatherings(t *testing.T) {
	chunk := runChunk(cmp.Or(*simSeed, 1), cmp.Or(*simSeed, *simRuns, 30), gatherings)
	for _, f := range chunk.failures[:min(len(chunk.failures), 3)] {
		t.Error(f.report("gatherings"))
	}
	t.Log(chunk)
	t.Logf("gathered writes: %d acknowledged, %d gone on unsent, %d gone on with their versions",
		chunk.figures.gathered[gatheredAcknowledged], chunk.figures.gathered[gatheredUnsent],
		chunk.figures.gathered[gatheredResumed])
	if chunk.seeds >= 20 && slices.Contains(chunk.figures.gathered[:], 0) {
		t.Error("a way in which a gathered write can end has not occurred")
	}
}

func gatherings(w *swarm, d dice) {
	w.gathers = d.pick(0.5, 1)
	w.clients += 3
	if d.chance(0.5) {
		stamps(w, d)
	} else {
		w.idempotent = min(w.idempotent, 0.2)
	}
}

// The ways in which a write leaves its gathering.
const (
	gatheredAcknowledged = iota
	gatheredUnsent
	gatheredResumed
	gatheredWays
)

// simGathering drives a protocol.Gathering, as package kv does. Each write is an attempt that has not started yet.
// The parts of a gathered call travel as that attempt's calls, and so each can be lost, repeated or late by itself.
type simGathering struct {
	c       *simCoordinator
	process uint32
	view    *cluster.View
	members []*simAttempt
	writes  []protocol.GatheredWrite

	machine     protocol.Gathering
	fx          protocol.Effects
	targets     [protocol.MaxTargets]protocol.Target
	wakeAt      protocol.Instant
	outstanding int
	hasVersions bool
}

// simGatheredCall is a gathered call whose parts are on their way.
type simGatheredCall struct {
	g          *simGathering
	send       protocol.Send
	whole      coord.Call
	parts      []coord.Call
	unfinished int
	outdated   bool // a part has met a newer ring
}

// simPart names one key of a gathered call.
type simPart struct {
	of    *simGatheredCall
	index int
}

// gather reports whether a prepared write waits for others. It then starts by itself, if it needs to.
func (c *simCoordinator) gather(a *simAttempt, req *coord.WriteRequest) bool {
	s := c.s
	tenant := &c.tenants[a.key.tenantIndex]
	usual := req.IdempotencyKey == "" && a.level == coord.Quorum && c.view.Migration == nil && a.op.done == nil
	if !usual || !s.chance(s.swarm.gathers) {
		return false
	}

	replicas := c.view.ReplicaSetOf(a.key.token, tenant.ReplicationFactor)
	at := slices.IndexFunc(c.gatherings, func(g *simGathering) bool {
		first := g.members[0]
		return g.view == c.view && first.key.tenant == a.key.tenant &&
			len(first.replicaPlan().Targets) == len(a.replicaPlan().Targets) &&
			c.view.ReplicaSetOf(first.key.token, tenant.ReplicationFactor) == replicas
	})
	if at < 0 {
		at = len(c.gatherings)
		g := &simGathering{c: c, process: c.process, view: c.view, wakeAt: protocol.Never}
		c.gatherings = append(c.gatherings, g)
		g.at(s.now.Add(s.upTo(5*time.Millisecond)), g.start)
	}

	g := c.gatherings[at]
	req.Key = a.key.key
	g.members = append(g.members, a)
	g.writes = append(g.writes, protocol.GatheredWrite{Request: *req, Token: a.key.token})
	a.gathered = true
	a.outstanding++ // The gathering keeps the attempt until its own calls have ended.
	return true
}

// at runs an event of the gathering, unless its coordinator has crashed.
func (g *simGathering) at(when protocol.Instant, event func()) {
	c := g.c
	c.s.at(when, func() {
		switch {
		case !c.up || c.process != g.process:
		case c.pausedUntil > c.s.now:
			g.at(c.pausedUntil, event)
		default:
			event()
		}
	})
}

func (g *simGathering) start() {
	c := g.c
	c.gatherings = slices.DeleteFunc(c.gatherings, func(other *simGathering) bool { return other == g })

	first := g.members[0]
	g.machine.ReplicaPlan = *first.replicaPlan()
	g.machine.Targets = append(g.targets[:0], first.replicaPlan().Targets...)
	g.machine.Prepare(c.env, first.deadline, g.writes)
	g.machine.Start(c.s.now, &g.fx)
	g.dispatch()
}

// dispatch runs the effects of the last event.
func (g *simGathering) dispatch() {
	fx := &g.fx
	g.noteVersions()
	for _, send := range fx.Sends() {
		g.send(send)
	}
	for target, hint := range fx.Hints(g.machine.Plan()) {
		g.members[0].noteMissed(target, &hint)
	}
	if fx.Respond {
		g.respond()
	}
	fx.Reset()

	if at := g.machine.WakeAt(); at < g.wakeAt {
		g.wakeAt = at
		g.at(at, g.wake)
	}
	if g.machine.Responded() && g.outstanding == 0 {
		for _, a := range g.members {
			a.outstanding--
			a.dispatch()
		}
	}
}

func (g *simGathering) wake() {
	if !g.machine.Responded() {
		g.wakeAt = protocol.Never
		g.machine.Wake(g.c.s.now, &g.fx)
		g.dispatch()
	}
}

// noteVersions shows the versions to the oracle, once the gathering has chosen them or has given up.
func (g *simGathering) noteVersions() {
	sends := slices.ContainsFunc(g.fx.Sends(), func(s protocol.Send) bool { return s.Phase == protocol.PhaseSend })
	if g.hasVersions || (!sends && !g.fx.Respond) {
		return
	}
	g.hasVersions = true

	for _, a := range g.members {
		// A version that the gathering has drafted and rejected has used up the key's next timestamp.
		a.key.newest = max(a.key.newest, a.s.agreed) + 1
	}
	for i, a := range g.members {
		if sent := g.writes[i].Sent; sent != nil {
			a.write.Resume(sent)
			a.s.noteVersion(a)
		}
	}
}

func (g *simGathering) send(send protocol.Send) {
	call := &simGatheredCall{g: g, send: send}
	g.fx.FillCall(&call.whole, &g.machine, send)
	call.parts = make([]coord.Call, len(call.whole.Round.Keys))
	call.unfinished = len(call.parts)
	g.outstanding++

	peer := g.members[0].peers[send.Target]
	index := 0
	for i, a := range g.members {
		if send.Phase == protocol.PhaseSend && g.writes[i].Sent == nil {
			continue
		}
		own := send
		own.Target = uint8(slices.Index(a.peers[:], peer))
		call.parts[index] = call.whole.Part(index)
		a.sendCall(own, &call.parts[index], simPart{call, index})
		index++
	}
}

// finish takes the response to a part, and passes that to the whole call to the state machine.
func (p simPart) finish(response *simCall) {
	call := p.of
	part := &call.parts[p.index]
	part.Held = response.held
	part.LowWaterMark = response.lowWaterMark
	part.Promise = response.promise
	part.Err = response.err
	if errors.Is(response.err, errSimReset) || errors.Is(response.err, errSimLost) {
		call.whole.Err = response.err // The parts share a connection.
	}
	call.outdated = call.outdated || protocol.NewerEpoch(response.err) != 0
	call.unfinished--
	if call.unfinished > 0 {
		return
	}

	g := call.g
	if call.whole.Err == nil {
		call.whole.Err = call.whole.Join(call.parts)
	}
	g.outstanding--
	if call.outdated && call.whole.Err != nil && !g.machine.Responded() {
		g.machine.Restart(g.c.s.now, &g.fx) // Package kv passes no such error on, but first waits for the newer ring.
	} else {
		g.machine.Reply(call.send.Phase, int(call.send.Target), protocol.ResponseTo(&call.whole), g.c.s.now, &g.fx)
	}
	g.dispatch()
}

// respond ends the acknowledged writes, and starts the others.
func (g *simGathering) respond() {
	s := g.c.s
	for i, a := range g.members {
		w := &g.writes[i]
		a.gathered = false
		switch {
		case w.Acknowledged:
			s.figures.gathered[gatheredAcknowledged]++
			a.shared = new(g.machine.Result(w))
			a.responded = true
			a.finished()
			continue
		case w.Sent == nil:
			s.figures.gathered[gatheredUnsent]++
			a.beginAnew(&w.Request)
		default:
			s.figures.gathered[gatheredResumed]++
		}
		a.machine.Start(s.now, &a.fx)
		a.dispatch()
	}
}

// beginAnew forgets the version of a gathered write, if it has one. The gathering says that no replica has stored it.
func (a *simAttempt) beginAnew(req *coord.WriteRequest) {
	a.s.checkOutcome(a, coord.NotApplied)
	a.known = coord.Head{}
	a.sent = coord.Head{}
	a.record = nil
	a.write = protocol.Write{ReplicaPlan: a.write.ReplicaPlan}
	a.write.Prepare(a.c.env, a.deadline, req, coord.AttemptID{})
}

// writeResponse returns the response to a write, from its gathering or from its own state machine.
func (a *simAttempt) writeResponse() (coord.WriteResult, error) {
	if a.shared != nil {
		return *a.shared, nil
	}
	return a.write.Response()
}
