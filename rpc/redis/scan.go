package redis

import (
	"context"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
)

// ListKeys implements command.Env. It returns keys of the tenant. Clients keep the cursor, and some of them only accept
// decimal numbers below 2^63. So it is the first 63 bits of the ring token at which the
// next page begins. Keys with the same token are always on one page.
func (c *connection) ListKeys(prefix string, cursor uint64, limit int) (keys []string, next uint64, failed *resp.Reply) {
	gate := c.server.opts.Gate
	var page coord.KeysPage
	call := entry.Call{Method: entry.MethodNamed("ListKeys"), Source: c, Tenant: c.tenant, Caller: c.caller}
	failure := gate.Serve(c.ctx, &call, entry.Token{}, func(ctx context.Context) (err error) {
		if err := call.Allow(); err != nil {
			return err
		}
		page, err = gate.KeysFrom(ctx, c.tenant, prefix, ring.Token(cursor<<1), limit)
		return err
	})
	if failure != nil {
		r := rejection(failure)
		return nil, 0, &r
	}
	if page.Next == nil {
		return page.Keys, 0, nil
	}
	next = uint64(page.Next.Token) >> 1
	if n := len(page.Keys); n > 1 && page.Keys[n-1] == page.Next.Key {
		page.Keys = page.Keys[:n-1]
	} else if next <= cursor {
		next = cursor + 1
	}
	return page.Keys, max(next, 1), nil
}
