package rebalance

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/topology"
)

// roomInterval is how often a copy asks a receiving node for its free space, at the least.
const roomInterval = time.Second

// silenceRemembered is how long a silent node is not asked again, so that it does not slow a forced removal down.
const silenceRemembered = 30 * time.Second

// roomError says that a migration cannot go on for lack of disk space.
type roomError struct {
	node   string // node is one of the nodes that lack space.
	reason string
}

func (e *roomError) Error() string { return e.reason }

// roomGuard stops a copy before it takes the room of clients. It watches only the nodes that the current page has
// keys for, so a full node that receives nothing holds up nothing.
type roomGuard struct {
	v           *cluster.View
	receivers   []*cluster.Peer
	spared      []*cluster.Peer // spared are the nodes without room for which the copy no longer waits.
	readings    map[*cluster.Peer]reading
	silentUntil map[*cluster.Peer]time.Time
}

// reading is the room that a node had at one point of a copy.
type reading struct {
	room   int64
	at     time.Time
	copied int64 // copied is how many bytes the copy had written by then, to all nodes.
}

func newRoomGuard(v *cluster.View) *roomGuard {
	return &roomGuard{v: v, readings: map[*cluster.Peer]reading{}, silentUntil: map[*cluster.Peer]time.Time{}}
}

// expect notes that the current page has a key for a node.
func (g *roomGuard) expect(p *cluster.Peer) {
	// A damaged or outdated disk only gets back what it has just dropped.
	refill := g.v.Migration.Partial || g.v.Migration.Older != 0
	if !refill && !slices.Contains(g.receivers, p) && !slices.Contains(g.spared, p) {
		g.receivers = append(g.receivers, p)
	}
}

// leavesOut reports whether only spared nodes lack a key, and both of its majorities can do without them.
func (g *roomGuard) leavesOut(k *cluster.FoundKey, at *cluster.Placement) bool {
	if len(g.spared) == 0 || !at.IsMajority(k.Holders) || !at.IsNextMajority(k.Holders) {
		return false
	}
	return !slices.ContainsFunc(at.Pending[:at.PendingCount], func(p *cluster.Peer) bool {
		return !slices.Contains(k.Holders, p) && !slices.Contains(g.spared, p)
	})
}

// admit returns how many values of unknown size may be copied at once, or a *roomError.
// The argument copied is the size of all values that were copied so far.
func (g *roomGuard) admit(ctx context.Context, copied int64) (values int, err error) {
	values = maxCopyWindow
	for _, p := range g.receivers {
		last, ok := g.readings[p]
		// For a while, a value is both in the log and in a table, so it may take several times its size.
		if !ok || time.Since(last.at) >= roomInterval || copied-last.copied > last.room/4 {
			last = reading{room: g.ask(ctx, p), at: time.Now(), copied: copied}
			g.readings[p] = last
		}
		if last.room < 0 {
			return 0, &roomError{p.Node.ID, lackOfRoom(g.v.Migration, p.Node.ID)}
		}
		values = int(min(int64(values), 1+last.room/coord.MaxValueBytes))
	}
	return values, nil
}

// ask returns disk.room for a node. A node that does not respond counts as having room: the copy itself decides
// whether it can do without that node.
func (g *roomGuard) ask(ctx context.Context, p *cluster.Peer) int64 {
	const plenty = maxCopyWindow * coord.MaxValueBytes
	if p.Unavailable() != nil || time.Now().Before(g.silentUntil[p]) {
		return plenty
	}
	bounded, cancel := context.WithTimeout(ctx, cluster.BackgroundTimeout)
	defer cancel()
	who, err := p.Describe(bounded)
	if err != nil {
		if bounded.Err() != nil {
			g.silentUntil[p] = time.Now().Add(silenceRemembered)
		}
		return plenty
	}

	switch d := diskOf(&who); {
	case d.full:
		return -1
	case !d.Known():
		return plenty
	case d.short(false) && fillsNewDisk(g.v.Migration):
		return d.room(askDisks(ctx, g.v.Members).relievedBy(g.v.Migration))
	default:
		return d.room(false)
	}
}

// errSuperseded ends a paused copy whose migration has ended or restarted, or a drain whose ring has changed.
var errSuperseded = errors.New("the migration has changed")

// pageWithRoom is like page, but pauses while a receiver lacks room. The page is scanned anew after a pause.
func (cp *streaming) pageWithRoom(ctx context.Context, s *rangeMove, after *coord.Position) (*coord.Position, error) {
	for {
		cp.guard.receivers = nil
		began := time.Now()
		next, err := cp.page(ctx, s, after)
		if err == nil {
			cp.r.cluster.InFlight.Yield(ctx, time.Since(began))
		}
		short, ok := errors.AsType[*roomError](err)
		if !ok {
			return next, err
		}

		cp.r.cluster.Report(ctx, "copy for migration "+cp.m.ID, short)
		if err := cp.checkpoint(ctx, true); err != nil {
			return nil, err
		}
		if err := cp.pause(ctx, cp.v.Peers[short.node]); err != nil {
			return nil, err
		}
	}
}

// pause tells all coordinators that the copy waits for a node, until that node has room or is spared.
func (cp *streaming) pause(ctx context.Context, p *cluster.Peer) error {
	r := cp.r
	_ = r.note(cp.m.ID, nil) // The error of an earlier attempt would hide the reason for the pause.
	if err := r.recordPause(ctx, cp.m.ID, p.Node.ID); err != nil {
		return err
	}

	for ticks := time.Tick(roomInterval); cluster.AwaitTick(ctx, ticks); {
		if cp.isSuperseded() {
			return errSuperseded
		}
		if cp.guard.ask(ctx, p) >= 0 {
			return r.recordPause(ctx, cp.m.ID, "")
		}
		// A forced removal cannot be cancelled, so it must not hold up the addition that brings the room.
		// It needs only quorums, and repair supplies the rest, as for a receiver that is down.
		if cp.m.Force && additionWaits(ctx, r.cluster.View()) {
			cp.guard.spared = append(cp.guard.spared, p)
			return r.recordPause(ctx, cp.m.ID, "")
		}
	}
	return ctx.Err()
}

// additionWaits reports whether a running node waits to be added, and is not known to lack room itself.
func additionWaits(ctx context.Context, v *cluster.View) bool {
	return slices.ContainsFunc(topology.Pending(&v.Topology), func(m *coord.Migration) bool {
		p := v.Peers[m.Node]
		if m.Kind != coord.MigrationAdd || m.PausedFor != "" || p == nil {
			return false
		}
		return checkTargets(ctx, []*cluster.Peer{p}) == nil
	})
}

// recordPause stores the node for whose room a migration waits, or "" for none.
func (r *Rebalancer) recordPause(ctx context.Context, id, node string) error {
	return change(ctx, r.cluster, func(t *coord.Topology) (coord.Topology, error) {
		m := t.Migration(id)
		if m == nil || !m.EndedAt.IsZero() || m.PausedFor == node {
			return *t, cluster.ErrUnchanged
		}
		next := topology.NextVersion(t)
		next.Migration(id).PausedFor = node
		return next, nil
	})
}

// Postponed returns the pending migrations that disk space or multi-key promises have kept from beginning, without I/O.
func (r *Rebalancer) Postponed() (all []coord.MigrationState) {
	for _, m := range topology.Pending(&r.cluster.View().Topology) {
		s := coord.MigrationState{Migration: *m}
		s.Waiting = r.recordedWait(m)
		if s.Waiting != "" {
			all = append(all, s)
		}
	}
	return all
}

// recordedWait returns what a migration waits for according to the topology, or "".
func (r *Rebalancer) recordedWait(m *coord.Migration) string {
	switch {
	case m.PausedFor != "":
		return lackOfRoom(m, m.PausedFor)
	case topology.DrainStalls(&r.cluster.View().Topology, m):
		return stalledDrain
	}
	return ""
}

// explainWait fills in what an unfinished migration waits for.
func (r *Rebalancer) explainWait(s *coord.MigrationState) {
	s.Waiting = cmp.Or(r.waiting(s.ID), r.recordedWait(&s.Migration))
}
