package query

import (
	"context"

	"github.com/pairdb/coordinator/coord"
)

// Keys returns a page of a listing by name that shows one moment, as a scan without conditions (see
// coord.KeysRequest.OneMoment). It fails with coord.ErrIndexIncomplete if the request permits the order of tokens, and
// the nodes have no other.
func (r *Runner) Keys(ctx context.Context, m coord.Meter, req coord.KeysRequest) (coord.KeysPage, error) {
	q := r.newListing(req)
	o, err := q.execute(ctx, m)
	if err != nil {
		return coord.KeysPage{}, err
	}
	return q.keysPage(o), nil
}

func (r *Runner) newListing(req coord.KeysRequest) *query {
	q := &query{Runner: r, listing: true, names: req}
	q.QueryRequest = coord.QueryRequest{
		Tenant: req.Tenant, Prefix: req.Prefix, Reverse: req.Reverse, Scan: true, Values: req.Values,
		Limit: max(req.Limit, 1), MaxBytes: req.MaxBytes, Whole: req.Whole,
	}
	if req.After != nil {
		q.After = &coord.QueryCursor{Name: req.After.Key}
	}
	return q
}

// folderOf returns the folder of a listing that contains a key, or "" if the key is listed by its own name.
func (q *query) folderOf(key string) string {
	return coord.Folder(key, q.names.Prefix, q.names.Delimiter)
}

// keysPage returns what a listing shows of its outcome.
func (q *query) keysPage(o *outcome) coord.KeysPage {
	page := coord.KeysPage{Ordered: true, Visited: q.budget.cost.Visited, Full: o.full}
	if !o.ended {
		last := coord.Position{Keyspace: q.Tenant, Key: o.last}
		page.Next = &coord.Cursor{Order: q.order(), Position: last, PastFolder: o.pastFolder}
	}
	page.Grow(len(o.shown), &q.names)
	for i := range o.shown {
		if folder := q.folderOf(o.shown[i].Name); folder != "" {
			page.Prefixes = append(page.Prefixes, folder)
		} else {
			appendKey(&page, &q.names, &o.shown[i])
		}
	}
	return page
}

func appendKey(page *coord.KeysPage, req *coord.KeysRequest, m *coord.Match) {
	if m.Valued {
		page.Values = append(page.Values, coord.ListedValue{Index: len(page.Keys), Value: m.Value, Expires: m.Expires})
	}
	if req.Metadata {
		page.Metadata = append(page.Metadata, m.KeyMetadata)
	}
	if len(req.Keys) > 0 {
		page.Clocks = append(page.Clocks, m.Clock)
	}
	page.Keys = append(page.Keys, m.Name)
	page.Types = append(page.Types, m.Type)
	page.Expiring = append(page.Expiring, m.Expires != 0)
}
