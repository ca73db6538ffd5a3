package pebble

import (
	"context"
	"fmt"
	"time"

	"github.com/pairdb/coordinator/backends/pebble/internal/gaps"
	"github.com/pairdb/coordinator/backends/pebble/internal/names"
	"github.com/pairdb/coordinator/coord"
)

const (
	// Writes wait while a task runs, so one task visits at most maxHideVisits names, and adds at most maxHideRuns gaps.
	maxHideVisits = 512
	maxHideRuns   = 16
	// urgentReport is the number of names from which a report does not yield to the claims of transactions.
	urgentReport = 128
)

// hide serves a coord.HideRequest.
func (n *Node) hide(ctx context.Context, req coord.HideRequest) error {
	for rest := req.Settled; len(rest) > 0; {
		search := runSearch{index: n.names, keyspace: req.Keyspace, settled: rest}

		// A trial reads the blocks that the task needs. It also spares the task if another report has come first.
		trial := search
		err := n.inSlot(ctx, req.Keyspace, coord.Header{}, func() error {
			return trial.find(ctx, n.gaps.usable(req.Keyspace, n.opts.Wall), n.opts.Wall())
		})
		if err == nil && len(trial.runs) > 0 {
			search.settled = rest[:len(rest)-len(trial.settled)]
			urgent := len(req.Settled) >= urgentReport
			err = n.tasks.run(ctx, 0, func(cs *criticalSection) error { return n.addGaps(cs, &search, urgent) })
		}
		if err != nil {
			return fmt.Errorf("hide dead names: %w", err)
		}
		rest = trial.settled
	}
	return nil
}

// addGaps hides what a search finds. It runs in the critical section, so that no commit comes between the search and
// the gaps.
func (n *Node) addGaps(cs *criticalSection, s *runSearch, urgent bool) error {
	if n.gaps.outdated(n.opts.Wall) {
		n.gaps.Clear()
		n.gaps.latestExpiry.Store(0)
	}
	if err := s.find(context.Background(), n.gaps.Of(s.keyspace), n.opts.Wall()); err != nil {
		return err
	}

	n.gaps.latestExpiry.Store(max(n.gaps.latestExpiry.Load(), s.latestExpiry))
	for _, run := range s.runs {
		// A gap that grows fails the check of a transaction. One that has claimed its range must get through.
		if urgent || !n.claims.Overlaps(s.keyspace, run.Interval) {
			n.gaps.Add(s.keyspace, names.Entries(s.keyspace, run.Interval), run.names, cs.tick().Clock)
		}
	}
	return nil
}

// runSearch finds the first runs of neighbouring names whose reported versions the node holds.
type runSearch struct {
	index    *nameIndex
	keyspace string
	settled  []coord.SettledVersion // settled has the reported versions that the search has not passed yet.

	runs         []deadRun
	latestExpiry int64
	visits       int
}

// deadRun is an interval that may become a gap, with the number of names that no gap has yet.
type deadRun struct {
	coord.Interval
	names int
}

// find passes at least one reported version. Each run includes the known gaps from which no name separates it.
func (s *runSearch) find(ctx context.Context, known gaps.List, wall time.Time) error {
	reported := coord.Interval{Low: s.settled[0].Key, High: s.settled[len(s.settled)-1].Key + "\x00"}
	inRun := false
	more := true
	visit := func(at coord.Position, rec *record) (bool, error) {
		head := &rec.head
		// The node's own clock must agree, so that one wrong clock cannot hide a live value.
		hides := s.pass(at.Key, head) && head.Lock == nil && !head.Live(wall)
		if hides && !inRun {
			s.runs = append(s.runs, deadRun{Interval: coord.Interval{Low: at.Key}})
		}
		if hides {
			run := &s.runs[len(s.runs)-1]
			run.High = at.Key + "\x00"
			run.names++
			s.latestExpiry = max(s.latestExpiry, min(head.Expires, wall.UnixNano()))
		}

		inRun = hides || (inRun && !head.Exists()) // No listing has a placeholder, so it ends no run.
		s.visits++
		more = s.visits < maxHideVisits && (inRun || len(s.runs) < maxHideRuns)
		return more, nil
	}
	if err := s.index.walk(ctx, briefListing(s.keyspace, reported), known, visit); err != nil {
		return err
	}
	if more {
		s.settled = nil // The remaining names are absent, or hidden already.
	}

	for i := range s.runs {
		s.join(ctx, &s.runs[i].Interval, known)
	}
	return nil
}

// pass advances beyond a key, and reports whether the key's version is the reported one.
func (s *runSearch) pass(key string, head *coord.Head) (reported bool) {
	for len(s.settled) > 0 && s.settled[0].Key <= key {
		reported = s.settled[0] == coord.SettledVersion{Key: key, Checksum: coord.VersionChecksum(key, head)}
		s.settled = s.settled[1:]
	}
	return reported
}

// join extends a run over its neighbouring gaps, unless a name lies in between.
func (s *runSearch) join(ctx context.Context, run *coord.Interval, known gaps.List) {
	first, end := known.Search(names.Entries(s.keyspace, *run))
	if first > 0 {
		below := names.Of(s.keyspace, known[first-1].Interval)
		if s.isEmpty(ctx, coord.Interval{Low: below.High, High: run.Low}, coord.ByNameReversed) {
			run.Low = below.Low
		}
	}
	if end < len(known) {
		above := names.Of(s.keyspace, known[end].Interval)
		if s.isEmpty(ctx, coord.Interval{Low: run.High, High: above.Low}, coord.ByName) {
			run.High = above.High
		}
	}
}

// isEmpty reports whether an interval is known to have nothing but placeholders. The order leads away from the run,
// whose blocks are in memory.
func (s *runSearch) isEmpty(ctx context.Context, between coord.Interval, order coord.Order) bool {
	listing := briefListing(s.keyspace, between)
	listing.Order = order
	empty := true
	err := s.index.walk(ctx, listing, nil, func(_ coord.Position, rec *record) (more bool, _ error) {
		s.visits++
		empty = !rec.head.Exists() && s.visits < 2*maxHideVisits
		return empty, nil
	})
	return empty && err == nil
}
