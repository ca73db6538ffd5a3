package query

import (
	"context"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/collect"
)

// This file has the results that depend on every row, in any order: counts, groups and sorted pages.

// tally returns the number of all matches of some streams, and their groups.
func (x *execution) tally(
	ctx context.Context, streams []*stream, selection coord.Selection,
) (count int, _ []coord.Group, _ error) {
	groups := collect.NewGroups(&selection)
	err := x.drainAll(ctx, streams, selection, func(w *coord.Walked) error {
		count += w.Count
		if err := groups.Merge(w.Groups); err != nil {
			return err
		}
		return x.reserve(groups.Bytes())
	})
	if err != nil {
		return 0, nil, err
	}
	shown, err := x.showGroups(ctx, groups)
	return count, shown, err
}

// showGroups returns the final groups, and spends what their sums have added to their size.
func (q *query) showGroups(ctx context.Context, groups *collect.Groups) (shown []coord.Group, err error) {
	show := func() { shown, err = groups.Show(ctx) }
	if deadline, ok := ctx.Deadline(); !ok || groups.Bytes() <= coord.CheapBytes {
		show()
	} else if busy := coord.Compute(ctx, q.budget.meter, deadline, 0, show); busy != nil {
		return nil, busy
	}

	bytes := 0
	for i := range shown {
		bytes += shown[i].Bytes()
	}
	q.budget.receive(max(bytes-groups.Bytes(), 0))
	return shown, err
}

// tallyPart returns the groups of a part of a count. Only the merged names have shown where that ends.
func (x *execution) tallyPart(ctx context.Context, o *outcome) ([]coord.Group, error) {
	selection := x.selection
	selection.Offset = 0
	selection.Limit = 0
	selection.Documents = true
	selection.Where = x.Where
	x.addAggregate(&selection, x.plan)

	rows := x.rows
	switch {
	case o.ended:
	case x.Reverse:
		rows.Start = o.last
		selection.Through = o.last
	default:
		rows.End = o.last + "\x00"
		selection.Through = o.last
	}

	walked := x.walked
	x.walked = 0 // The limit is that of one walk.
	_, groups, err := x.tally(ctx, x.newStreams(rows), selection)
	x.walked = walked
	return groups, err
}

// nothing returns the outcome of a query that no key can match.
func (q *query) nothing(ctx context.Context) (o *outcome, err error) {
	var selection coord.Selection
	q.addAggregate(&selection, nil)
	o = &outcome{ended: true}
	o.groups, err = q.showGroups(ctx, collect.NewGroups(&selection))
	return o, err
}

// rank returns the page of a query whose rows lack its order.
func (x *execution) rank(ctx context.Context, streams []*stream) (*outcome, error) {
	best := collect.NewRanking(x.selection.Offset+x.selection.Limit, x.Reverse)
	if err := x.drainAll(ctx, streams, x.selection, x.rankInto(best)); err != nil {
		return nil, err
	}

	all := best.Best()
	end := min(x.Offset, len(all))
	var page shownKeys
	for end < min(x.Offset+x.Limit, len(all)) && x.show(&page, &all[end]) {
		end++
	}
	o := &outcome{shown: page.keys, count: len(page.keys), full: page.full, ended: end == len(all)}
	o.total = min(x.matched, x.CountUpTo)
	o.results = max(end, o.total)
	if !o.ended {
		o.last = all[end-1].Name
	}
	return o, nil
}

// rankInto returns a function that offers the matches of a walk to a ranking.
func (x *execution) rankInto(best *collect.Ranking) func(*coord.Walked) error {
	return func(w *coord.Walked) error {
		x.payValues(w.Matches)
		for i := range w.Matches {
			best.Add(&w.Matches[i])
		}
		return x.reserve(best.Bytes())
	}
}
