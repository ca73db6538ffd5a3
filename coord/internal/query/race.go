package query

import (
	"context"
	"errors"
	"slices"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/reading"
)

// Nobody keeps statistics. Instead, a walk that rejects most of its entries counts as many in other indexes, without
// their values. If one of those ends first, the page begins again with it. So no order of declaration makes a page cost
// more than a few times what its best index would.

const (
	// maxReserve limits the plans that a walk probes.
	maxReserve = 3
	// firstProbe is the first stretch of a walk with a reserve. Even with the most probes, a selective query then
	// visits fewer than 100 entries.
	firstProbe = 24
	// probeFactor is how many times as far as the last probe the next one counts.
	probeFactor = 4
)

// errBetterPlan ends an attempt whose probe has set query.winner.
var errBetterPlan = errors.New("another index has fewer entries")

// reserveOf returns the plans that narrow by conditions which a walk can only filter by.
func (q *query) reserveOf(walked *plan, indexes []*coord.Index) (reserve []*plan) {
	if len(walked.rest) == 0 || len(indexes) < 2 || q.winner != nil {
		return nil
	}
	for _, p := range q.narrowing(indexes) {
		asNarrow := func(other *plan) bool { return !p.narrowsBeyond(other) }
		if len(reserve) < maxReserve && !asNarrow(walked) && !slices.ContainsFunc(reserve, asNarrow) {
			reserve = append(reserve, p)
		}
	}
	return reserve
}

// race is the state of an execution's probes.
type race struct {
	rivals []*plan
	probed int // probed is how many entries each rival is known to have at least.
	// givesUpAfter is coord.Walk.GivesUpAfter of a first walk.
	givesUpAfter int
}

func newRace(reserve []*plan) race {
	if len(reserve) == 0 {
		return race{}
	}
	return race{rivals: slices.Clone(reserve), givesUpAfter: firstProbe}
}

func (r *race) races() bool { return len(r.rivals) > 0 }

// goFurther lets the next first walk pass more rows, and reports false if that would be no short walk any more.
func (r *race) goFurther() bool {
	r.givesUpAfter *= probeFactor
	return r.givesUpAfter < probeFactor*coord.ShortWalkNames
}

// probeIfWasteful probes if a rival may be much cheaper than the walk. Each of them has all matches, so none is while
// half of the walk's rows match.
func (x *execution) probeIfWasteful(ctx context.Context, walked, matched int) error {
	if walked < 2*matched || walked < max(2*x.probed, 1) {
		return nil
	}
	return x.probe(ctx, walked)
}

// probe counts up to a number of entries of each rival, and fails with errBetterPlan if one has no more.
func (x *execution) probe(ctx context.Context, upTo int) error {
	for _, rival := range slices.Clone(x.rivals) {
		// The walk needs no probe. Any cause of a failure that concerns the walk too fails its next budget.
		ended, err := x.countUpTo(ctx, rival, upTo)
		if err != nil {
			x.rivals = slices.DeleteFunc(x.rivals, func(p *plan) bool { return p == rival })
		} else if ended {
			x.winner = rival
			return errBetterPlan
		}
	}
	x.probed = upTo
	return nil
}

// countUpTo reports whether a plan has at most some number of entries. That needs no moment.
func (x *execution) countUpTo(ctx context.Context, rival *plan, most int) (ended bool, _ error) {
	if rival.selectsNothing() {
		return true, nil
	}
	budget := func(left int) coord.Walk {
		names := max(min(left, x.budget.namesLeft()), 1)
		return coord.Walk{Budget: coord.Work{Names: names, Bytes: max(x.budget.bytesLeft(), 1)}}
	}
	rows := x.rowsOf(x.tenant, rival)
	req := reading.Request{View: x.view, Tenant: x.tenant, Ranges: []coord.Rows{rows}, Walk: budget(most)}
	reader := x.newReader()
	g, err := reader.Open(ctx, req)
	for errors.Is(err, reading.ErrTryAgain) {
		g, err = reader.Open(ctx, req)
	}
	if err != nil {
		return false, err
	}
	defer g.Close(ctx)

	for _, e := range g.Executors {
		for w, rest := *e.First, rows; ; {
			most -= w.Rows
			if most < 0 || (most == 0 && !w.Ended) {
				return false, nil
			}
			if w.Ended {
				break
			}
			if w.Last != "" {
				rest.Start = w.Last + "\x00"
			}
			if _, err := x.goesOn(ctx, false); err != nil {
				return false, err
			}
			if w, err = g.Glance(ctx, reading.Step{Executor: e, Rows: rest, Walk: budget(most)}); err != nil {
				return false, err
			}
		}
	}
	return true, nil
}

// tooCostly ends a walk that has passed its limit of rows, unless a rival stays within that limit.
func (x *execution) tooCostly(ctx context.Context) error {
	if err := x.probe(ctx, x.maxWalked); err != nil {
		return err
	}
	return x.explainCost(x.plan, x.selection.Sorts, x.maxWalked)
}
