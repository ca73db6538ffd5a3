package redis

import (
	"context"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/redis/internal/command"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
)

// cursorShift leaves 53 bits of a ring token, because some clients keep a cursor in a
// floating-point number.
const cursorShift = 64 - command.CursorBits

// ListKeys implements command.Keyspace. It returns keys of the tenant. The cursor is the high bits of
// the ring token at which the next page begins.
func (c *connection) ListKeys(prefix string, cursor uint64, limit int) (keys []string, next uint64, failed *resp.Reply) {
	gate := c.server.opts.Gate
	var page coord.KeysPage
	call := entry.Call{Method: entry.MethodNamed("ListKeys"), Source: c, Tenant: c.tenant, Caller: c.caller}
	failure := gate.Serve(c.ctx, &call, entry.Token{}, func(ctx context.Context) (err error) {
		if err := call.Allow(); err != nil {
			return err
		}
		page, err = gate.KeysFrom(ctx, c.tenant, 0, prefix, ring.Token(cursor<<cursorShift), limit)
		return err
	})
	if failure != nil {
		r := rejection(failure)
		return nil, 0, &r
	}
	if page.Next == nil {
		return page.Keys, 0, nil
	}
	next = uint64(page.Next.Token) >> cursorShift
	switch n := len(page.Keys); {
	case next <= cursor:
		next = (cursor + 1) % (1 << command.CursorBits)
	case n > 1 && page.Keys[n-1] == page.Next.Key:
		page.Keys = page.Keys[:n-1]
	}
	return page.Keys, next, nil
}
