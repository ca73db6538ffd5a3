package protocol

import (
	"errors"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// Gathering is the state machine of plain writes at quorum that share their calls. The writes have the same replicas,
// which no migration changes, and no idempotency key. They stay independent, and two may have the same key.
//
//	asking -> sending -> responded
//
// The invariant: a gathering only ever succeeds. It acknowledges a write only if a Write would have sent the same
// version after the same responses, and a majority holds that version. The caller continues every other write as a
// Write, which knows what to do about claims, promises, conflicts, newer rings and failures (see Write.Resume).
type Gathering struct {
	ReplicaPlan
	env      Environment
	deadline Instant
	writes   []GatheredWrite
	stage    gatheringStage

	// The first phase asks which versions the replicas hold.
	names   *coord.Round
	heads   quorumCall
	hedging hedgeTimer
	reports [MaxTargets][]coord.KeyReport

	// The second phase sends the new versions. sent[k] is the write of versions.Keys[k].
	versions *coord.Round
	sent     []*GatheredWrite
	sends    quorumCall
	giveUp   countdown // giveUp limits the wait for other replicas after some have refused all versions.
}

// GatheredWrite is one write of a Gathering. The caller sets Request and Token.
type GatheredWrite struct {
	Request coord.WriteRequest
	Token   ring.Token

	// Sent is the version that replicas may have received, or nil.
	Sent *coord.Version
	// Acknowledged is set if a majority holds Sent.
	Acknowledged bool
	declined     bool // declined is set if a replica has needed more than a gathered call can say.
}

type gatheringStage uint8

const (
	gatheringAsks gatheringStage = iota
	gatheringSends
	gatheringResponded // Calls that carry the versions may still be in flight.
)

var errAllDeclined = errors.New("the replica has declined all keys")

// Prepare sets up a zero Gathering whose ReplicaPlan is filled in. It responds by the deadline, and in writes.
func (g *Gathering) Prepare(env Environment, deadline Instant, writes []GatheredWrite) {
	g.env = env
	g.deadline = deadline
	g.writes = writes
	g.names = &coord.Round{Keys: make([]coord.RoundKey, len(writes))}
	for i := range writes {
		g.names.Keys[i] = coord.RoundKey{Token: writes[i].Token, Key: writes[i].Request.Key}
	}
}

// Result returns the response to an acknowledged write.
func (g *Gathering) Result(w *GatheredWrite) coord.WriteResult { return g.resultOf(w.Sent) }

// Decided returns zero versions. A write that meets a conflict goes on alone, and reports it then.
func (g *Gathering) Decided() (version, winner, loser coord.Head) { return version, winner, loser }

// Start implements Machine.
func (g *Gathering) Start(now Instant, fx *Effects) {
	g.hedgeAfter += time.Duration(len(g.writes)) * keyTime
	g.hedging.at = now.Add(g.hedgeAfter)
	g.heads.open(g.Targets, g.quorums(coord.Quorum))
	g.sends.open(g.Targets, g.quorums(coord.Quorum))
	g.askHeads(fx)
}

// askHeads asks as many replicas for their versions as the first phase still needs.
func (g *Gathering) askHeads(fx *Effects) {
	if g.heads.tally.verdict() == lost {
		g.respond(fx)
		return
	}
	for {
		i, ok := g.heads.askNeeded()
		if !ok {
			return
		}
		fx.call(coord.CallHeadKeys, 0, PhaseClocks, i)
	}
}

// Reply implements Machine.
func (g *Gathering) Reply(phase Phase, i int, resp Response, now Instant, fx *Effects) {
	// The other replicas may still be a majority, which spares all writes their own calls.
	if resp.Err == nil && len(resp.Declined) == len(g.roundOf(phase).Keys) {
		resp.Err = errAllDeclined
	}

	switch {
	case phase == PhaseClocks && g.stage == gatheringAsks:
		g.headsReply(i, &resp, now, fx)
	case phase == PhaseSend && g.stage == gatheringSends:
		g.sendReply(i, &resp, now, fx)
	case phase == PhaseSend && resp.Err != nil:
		g.hintAll(Set(0).With(i), fx)
	case phase == PhaseSend:
		fx.missed = Set(0).With(i)
		for _, k := range resp.Declined {
			g.hint(k, fx)
		}
	}
	if fx.keys == nil {
		fx.missed = 0
	}
}

func (g *Gathering) headsReply(i int, resp *Response, now Instant, fx *Effects) {
	if resp.Err != nil {
		g.heads.fail(i, resp.Err)
		g.askHeads(fx)
		return
	}

	g.reports[i] = resp.Reports
	for _, k := range resp.Declined {
		g.writes[k].declined = true
	}
	g.heads.tally.ack(i)
	if g.heads.tally.verdict() == won {
		g.chooseVersions(now)
		g.send(fx)
	}
}

// chooseVersions gives each write the version that its own Write would send now, if that is all that it would do.
func (g *Gathering) chooseVersions(now Instant) {
	g.versions = &coord.Round{Keys: make([]coord.RoundKey, 0, len(g.writes))}
	g.sent = make([]*GatheredWrite, 0, len(g.writes))
	var draft Write
	var unused Effects
	for k := range g.writes {
		w := &g.writes[k]
		if w.declined {
			continue
		}

		draft = Write{ReplicaPlan: g.ReplicaPlan}
		draft.key = w.Request.Key
		draft.token = w.Token
		draft.Prepare(g.env, g.deadline, &w.Request, coord.AttemptID{})
		draft.openClocks()
		draft.openSends()
		unused.Reset()
		for i := range g.heads.tally.yes.all() {
			report := &g.reports[i][k]
			draft.Reply(PhaseClocks, i, Response{Held: &report.Held, LowWaterMark: report.LowWaterMark}, now, &unused)
		}

		if draft.sendsNewVersion() {
			// The slice has room for all keys, so its elements do not move.
			key := coord.RoundKey{Token: w.Token, Key: w.Request.Key, Version: draft.version}
			g.versions.Keys = append(g.versions.Keys, key)
			w.Sent = &g.versions.Keys[len(g.sent)].Version
			g.sent = append(g.sent, w)
		}
	}
}

// send sends the versions to every reachable replica.
func (g *Gathering) send(fx *Effects) {
	if len(g.sent) == 0 {
		g.respond(fx)
		return
	}
	g.stage = gatheringSends
	for i := range g.Targets {
		if g.Targets[i].Down == nil {
			g.sends.markAsked(i)
			fx.call(coord.CallApplyKeys, coord.IntentWrite, PhaseSend, i)
		}
	}
}

func (g *Gathering) sendReply(i int, resp *Response, now Instant, fx *Effects) {
	if resp.Err != nil {
		g.sends.fail(i, resp.Err)
	} else {
		g.sends.tally.ack(i)
		for _, k := range resp.Declined {
			g.sent[k].declined = true
		}
	}

	switch g.sends.tally.verdict() {
	case won:
		for _, w := range g.sent {
			w.Acknowledged = !w.declined
		}
		g.hintAll(g.sends.tally.no, fx)
		g.respond(fx)
	case lost:
		g.failSend(now, fx)
	case pending:
		// The quorum may now depend on a silent replica. A Write can get past the promises of the one that has refused.
		if resp.Err == errAllDeclined || isPreempted(resp.Err) {
			g.giveUp = countdown(min(g.giveUp.end(), now.Add(g.preemptedWait())))
		}
	}
}

// failSend ends a second phase without a majority. If every replica has rejected the versions, they are stored nowhere.
// The writes then begin anew, and so can still tell their callers that they were not applied.
func (g *Gathering) failSend(now Instant, fx *Effects) {
	switch {
	case !g.sends.onlyRejections():
	case g.sends.outstanding() != 0:
		g.giveUp = countdown(min(g.giveUp.end(), now.Add(rejectionGrace)))
		return
	default:
		for _, w := range g.sent {
			w.Sent = nil
		}
	}
	g.respond(fx)
}

// hintAll requests hints for some replicas that have stored none of the versions.
func (g *Gathering) hintAll(missed Set, fx *Effects) {
	fx.missed = missed
	if missed == 0 {
		return
	}
	for k := range g.sent {
		g.hint(k, fx)
	}
}

// hint adds a version to those that the replicas in fx.missed lack. A write that goes on alone makes its own hints.
func (g *Gathering) hint(k int, fx *Effects) {
	if g.sent[k].Acknowledged {
		fx.keys = append(fx.keys, g.versions.Keys[k])
		fx.committed = true
	}
}

// WakeAt implements Machine.
func (g *Gathering) WakeAt() Instant {
	switch {
	case g.stage == gatheringResponded:
		return Never
	case g.stage == gatheringAsks && !g.outdated:
		return min(g.deadline, g.hedging.at)
	}
	return min(g.deadline, g.giveUp.end())
}

// Wake implements Machine.
func (g *Gathering) Wake(now Instant, fx *Effects) {
	switch {
	case now < g.WakeAt():
	case now >= g.deadline, g.stage == gatheringSends:
		g.respond(fx)
	default:
		g.hedging.hedgeHeads(&g.heads, coord.CallHeadKeys, g.env.hedges, g.hedgeAfter, now, fx)
	}
}

// Restart implements Machine. Under a newer ring, the keys may no longer have the same replicas.
func (g *Gathering) Restart(_ Instant, fx *Effects) { g.respond(fx) }

// Cancel implements Machine.
func (g *Gathering) Cancel(_ error, fx *Effects) { g.respond(fx) }

func (g *Gathering) respond(fx *Effects) {
	if g.stage != gatheringResponded {
		g.stage = gatheringResponded
		fx.Respond = true
	}
}

// Responded implements Machine.
func (g *Gathering) Responded() bool { return g.stage == gatheringResponded }

// roundOf returns the keys that the calls of a phase carry.
func (g *Gathering) roundOf(phase Phase) *coord.Round {
	if phase == PhaseClocks {
		return g.names
	}
	return g.versions
}

func (g *Gathering) outgoing(Phase) *coord.Version { return nil }

// sendsNewVersion reports whether a write has begun its second phase, and has met nothing on the way.
func (w *Write) sendsNewVersion() bool {
	isNew := w.intent == coord.IntentWrite && !w.record.duplicate
	return w.stage == writeSending && isNew && !w.conflict.winner.Exists()
}

// Resume makes a prepared write go on with the version that a Gathering has sent for it. The caller must date the calls
// with the nodes' clocks from before that version was chosen.
//
// A new version would let the write take effect twice: a read may have returned the first one, and another write may
// have replaced it since.
func (w *Write) Resume(sent *coord.Version) {
	w.version = *sent
	w.intent = coord.IntentWrite
	w.clocksKnown = true
	w.sentBefore = true
}
