package query

import (
	"context"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/term"
)

// EntriesRequest asks for a page of the entries of one index, which has no field with [].
// A wider index would not do: a key can move within it, and so be missed, while it keeps these fields.
type EntriesRequest struct {
	Index          *coord.Index
	Tenant, Prefix string // Prefix is a concrete prefix of Index.
	// Terms selects the entries with these joined terms. If it is empty, all entries are returned in their order.
	Terms string
	After string // After is the result next of the previous page, or empty.
	Limit int
	// SkipsLocks spares the wait for locked keys whose stored values do not match. A key that a committed transaction
	// has yet to unlock may then be missing.
	SkipsLocks bool
}

// ValuesRequest asks about several values of one index, which has no field with [].
type ValuesRequest struct {
	Index          *coord.Index
	Tenant, Prefix string   // Prefix is a concrete prefix of Index.
	Values         []string // Values has up to coord.MaxAlternatives joined terms, each of all fields.
}

// LacksAll reports whether Entries, with SkipsLocks, would find no key for any of some values. It asks the nodes once.
// The result false says nothing about any single value.
func (r *Runner) LacksAll(ctx context.Context, m coord.Meter, req ValuesRequest) (bool, error) {
	// The query has no filter, so any document that it has to read counts as found.
	q := &query{Runner: r, onlyPlan: &plan{index: req.Index, fixed: req.Values}, skipsLocks: true}
	q.format = req.Index.Format
	q.QueryRequest = coord.QueryRequest{Tenant: req.Tenant, Prefix: req.Prefix, Count: true, Limit: 1}

	o, err := q.execute(ctx, m)
	if err != nil {
		return false, err
	}
	return o.ended && len(o.shown) == 0, nil
}

// Entries returns the names (see coord.EntryName) of the keys that match, with the errors of Query. It shows no single
// moment: a key may be missing while a write changes its indexed fields or its expiry.
// The names lack the terms that the request selects. Any page may be short or empty. At the end, more is false.
func (r *Runner) Entries(
	ctx context.Context, m coord.Meter, req EntriesRequest,
) (names []string, next string, more bool, _ error) {
	q := &query{Runner: r, skipsLocks: req.SkipsLocks}
	q.format = req.Index.Format
	q.QueryRequest = coord.QueryRequest{
		Tenant: req.Tenant, Prefix: req.Prefix, Count: true, After: &coord.QueryCursor{Name: req.After},
		Limit: max(req.Limit, 1),
	}
	if req.Terms == "" {
		q.OrderBy = req.Index.Fields
	} else {
		q.filter = term.Equalities(req.Index.Fields, req.Terms)
	}
	q.onlyPlan = newPlan(req.Index, q.filter, q.OrderBy)

	o, err := q.execute(ctx, m)
	if err != nil {
		return nil, "", false, err
	}
	for i := range o.shown {
		names = append(names, o.shown[i].Name)
	}
	if o.ended {
		return names, "", false, nil
	}
	return names, o.last, true, nil
}
