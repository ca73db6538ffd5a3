package reading

import (
	"context"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/coord/collect"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/fringe"
)

const (
	// The usual tail is minTail, and tailTrips times cluster.Panel.Trip. A longer one is tailFactor times as long.
	minTail               = 10 * time.Millisecond
	tailTrips, tailFactor = 4, 8
	// maxTail is beyond what any log has.
	maxTail = 20 * time.Second
	// habitLifetime is how long the readings of a keyspace begin with what has helped the last one.
	habitLifetime = 5 * time.Second
)

// habit is what has recently helped a reading of one keyspace. It is immutable.
type habit struct {
	tail    time.Duration
	suspect []*cluster.Peer
	narrow  bool
}

// remedy is how far a call has come with digests that nothing explains.
type remedy struct {
	begun bool
	habit habit // habit is the one with which the call has begun.

	tail, usualTail time.Duration
	// avoided has the node that the next try does without, if any. cleared have been avoided in vain.
	avoided, cleared []*cluster.Peer
	// narrow and narrowTo are as in a coord.ReportRequest.
	narrow   bool
	narrowTo string

	needed bool // needed is set once a try was unexplained, or its tail too short.
	waits  bool // waits is set from when the call needs a count or a repair until a reading is final.
}

// suspect returns the node that the next try should do without, or none.
func (m *remedy) suspect(s *Service, t *coord.Tenant) []*cluster.Peer {
	if !m.begun {
		m.begun = true
		if known, ok := s.habits.Load(t.Keyspace); ok {
			m.habit = *known.(*habit)
			m.tail = m.habit.tail
			m.avoided = m.habit.suspect
		}
	}
	return m.avoided
}

// tailFor returns the tail that the next try asks for.
func (m *remedy) tailFor(p *cluster.Panel) time.Duration {
	m.usualTail = minTail + tailTrips*p.Trip()
	return max(m.tail, m.usualTail)
}

// lengthen makes the next tail at least so long.
func (m *remedy) lengthen(tail time.Duration) {
	m.needed = true
	m.tail = max(m.tail, tail)
}

// succeed lets the next readings of a keyspace begin with what has made one final.
func (m *remedy) succeed(g *Reading) {
	m.waits = false
	if !m.needed {
		return
	}
	m.needed = false
	s := g.reader.Service
	keyspace := g.Tenant.Keyspace
	learned := &habit{tail: min(m.tail, tailFactor*m.usualTail), suspect: m.avoided, narrow: m.narrow}
	s.habits.Store(keyspace, learned)
	time.AfterFunc(habitLifetime, func() { s.habits.CompareAndDelete(keyspace, learned) })
}

// remedy follows a try whose digests are unexplained. It takes the cheapest step that is left.
func (g *Reading) remedy(ctx context.Context) error {
	r := g.reader
	m := &r.remedy
	m.needed = true
	some := func(test func(fringe.Witness) bool) bool { return slices.ContainsFunc(g.witnesses, test) }

	// The last reading has found that only narrow digests help.
	inVain := m.habit.narrow && !g.report.Narrow
	switch suspect := g.nextSuspect(); {
	case some(func(w fringe.Witness) bool { return w.Counting }):
		m.waits = true
		r.release(ctx)
		backoff.Sleep(ctx, maxPause)
	case !inVain && g.report.Tail < maxTail && some(func(w fringe.Witness) bool { return w.Older }) &&
		!some(func(w fringe.Witness) bool { return len(w.Digests) == 0 }):
		m.lengthen(tailFactor * g.report.Tail)
	case !inVain && suspect != nil:
		g.repairInBackground()
		m.cleared = append(m.cleared, suspect)
		m.avoided = []*cluster.Peer{suspect}
		m.tail = 0
	case !g.report.Narrow:
		g.repairInBackground()
		m.narrow = true
		m.narrowTo = g.lastName()
		m.avoided = nil
		m.tail = 0
	default:
		m.waits = true
		m.tail = 0
		r.release(ctx)
		return g.awaitComparison(ctx)
	}
	return ErrTryAgain
}

// nextSuspect returns a member of an unexplained part that the next try can do without, or nil. Vouchers come first.
func (g *Reading) nextSuspect() *cluster.Peer {
	unexplained := g.try.Unexplained()
	for _, m := range slices.Backward(g.panel.Members) {
		differs := slices.ContainsFunc(m.Parts, func(p coord.Part) bool { return slices.Contains(unexplained, p) })
		if differs && !slices.Contains(g.reader.remedy.cleared, m.Peer) && g.panel.Spares(m.Peer) {
			return m.Peer
		}
	}
	return nil
}

// lastName returns the last name on which the first walks depend, or "" if they depend on the whole range.
func (g *Reading) lastName() (last string) {
	for _, e := range g.Executors {
		w := e.First
		if g.Ranges[0].Index != 0 || !w.Complete || w.Ended {
			return ""
		}
		if last == "" || collect.Compare(w.Last, last, g.Reverse) > 0 {
			last = w.Last
		}
	}
	return last
}

// isCovered reports whether the reports have all names on which the walks depend. Otherwise those of the next try do.
func (g *Reading) isCovered() bool {
	covered := g.report.NarrowTo
	if covered == "" {
		return true
	}
	last := g.lastName()
	if last != "" && collect.Compare(last, covered, g.Reverse) <= 0 {
		return true
	}
	g.reader.remedy.narrowTo = last
	return false
}
