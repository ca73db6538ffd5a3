package query

import (
	"context"

	"github.com/pairdb/coordinator/coord"
)

// Keys returns a page of a listing by name that shows one moment, as a scan without conditions (see
// coord.KeysRequest.OneMoment). It fails with coord.ErrIndexIncomplete if the request permits the order of tokens, and
// the nodes have no other.
func (r *Runner) Keys(ctx context.Context, m coord.Meter, req coord.KeysRequest) (coord.KeysPage, error) {
	q := &query{Runner: r, listing: true, names: req}
	q.QueryRequest = coord.QueryRequest{
		Tenant: req.Tenant, Prefix: req.Prefix, Reverse: req.Reverse, Scan: true, Values: req.Values,
		Limit: max(req.Limit, 1), MaxBytes: req.MaxBytes, Whole: req.Whole,
	}
	if req.After != nil {
		q.After = &coord.QueryCursor{Name: req.After.Key}
	}
	p, err := q.execute(ctx, m)
	if err != nil {
		return coord.KeysPage{}, err
	}
	return p.keysPage(), nil
}

// keysPage returns the final page of a listing.
func (p *page) keysPage() coord.KeysPage {
	page := coord.KeysPage{Ordered: true, Visited: p.budget.cost.Visited, Full: p.full}
	if !p.ended {
		page.Next = p.cursorAfter(p.last)
	}
	page.Grow(len(p.found), &p.names)
	for _, m := range p.found {
		if folder := p.folderOf(m.name); folder != "" {
			page.Prefixes = append(page.Prefixes, folder)
		} else {
			appendKey(&page, &p.names, m.name, m.content)
		}
	}
	return page
}

func appendKey(page *coord.KeysPage, req *coord.KeysRequest, key string, c *content) {
	if c.valued {
		page.Values = append(page.Values, coord.ListedValue{Index: len(page.Keys), Value: c.value, Expires: c.Expires})
	}
	if req.Metadata {
		page.Metadata = append(page.Metadata, c.KeyMetadata)
	}
	if len(req.Keys) > 0 {
		page.Clocks = append(page.Clocks, c.clock)
	}
	page.Keys = append(page.Keys, key)
	page.Types = append(page.Types, c.valueType)
	page.Expiring = append(page.Expiring, c.Expires != 0)
}
