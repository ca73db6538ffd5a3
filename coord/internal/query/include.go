package query

import (
	"context"

	"github.com/pairdb/coordinator/coord"
)

// includes reports whether the page refers to further keys.
func (q *query) includes() bool { return q.Include != nil && !q.Count }

// include lets the caller read the keys to which a page refers, from the page's snapshots.
func (x *execution) include(ctx context.Context, o *outcome) error {
	page, err := x.answer(o)
	if err != nil {
		return err
	}
	o.followed = true
	list := func(req coord.KeysRequest) (coord.KeysPage, error) { return x.listIncluded(ctx, req) }
	return x.Include.Follow(&page, list)
}

// listIncluded adds some named keys to the reading, and lists them.
func (x *execution) listIncluded(ctx context.Context, req coord.KeysRequest) (coord.KeysPage, error) {
	q := x.newListing(req)
	q.budget = x.budget
	q.ends = x.ends
	named := q.newExecution(x.view, x.tenant, nil)
	if named == nil {
		return q.keysPage(&outcome{ended: true}), nil
	}

	x.included = named.rows.Keys
	if err := x.reading.Extend(ctx, x.included); err != nil {
		return coord.KeysPage{}, err
	}
	named.progress = progress{reading: x.reading, held: x.held}
	o, err := named.collect(ctx, named.newStreams(named.rows))
	if err != nil {
		return coord.KeysPage{}, err
	}
	return q.keysPage(o), nil
}
