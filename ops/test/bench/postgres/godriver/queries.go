//go:build linux

package main

import (
	"context"
	"fmt"

	"github.com/pairdb/coordinator/rpc/client"
)

// makeQuery makes the calls that an older client may lack.
func (db *tenant) makeQuery(ctx context.Context, c *call) (int, error) {
	q := c.query()
	s := client.Selection{Prefix: c.Prefix, Where: c.Where, OrderBy: c.OrderBy, Returning: c.Returning}
	if c.Limit > 0 {
		s.Limit = c.Limit
	}
	switch c.Op {
	case "query":
		q.Where = client.AnyOf(c.AnyOf...)
		return length(db.Query(ctx, q))
	case "page":
		q.CountUpTo = c.CountUpTo
		q.Include = map[string]client.Reference{}
		for name, parts := range c.Include {
			q.Include[name] = client.Reference{Prefix: parts[0], Fields: parts[1:]}
		}
		page, err := db.Page(ctx, q, "")
		return page.Total, err
	case "aggregate":
		return total(db.Aggregate(ctx, client.Aggregation{By: c.By, Sum: c.Sum, Max: c.Max}, q))
	case "patch_where":
		changed, err := db.PatchWhere(ctx, s, client.Edits{Add: c.Add, Set: c.Set})
		return changed.Count, err
	case "delete_where":
		changed, err := db.DeleteWhere(ctx, s)
		return changed.Count, err
	}
	return 0, fmt.Errorf("the call %s is unknown", c.Op)
}
