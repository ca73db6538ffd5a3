package redis

import (
	"context"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/scriptstore"
	"github.com/pairdb/coordinator/rpc/redis/internal/command/scripts"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
)

// scriptStore accesses stored scripts on behalf of a client.
type scriptStore struct{ *connection }

func newScriptStore(c scripts.Client) scripts.Store { return scriptStore{c.(*connection)} }

// Scripts implements scripts.Store.
func (c scriptStore) Scripts(digit byte) (stored []scriptstore.Script, failed *resp.Reply) {
	failed = c.serveChecked(entry.ReadKey, walkTimeout, func(ctx context.Context) (err error) {
		stored, err = c.server.opts.Gate.Scripts.Bucket(ctx, c.tenant, digit)
		return err
	})
	return stored, failed
}

// AddScript implements scripts.Store.
func (c scriptStore) AddScript(digit byte, script scriptstore.Script, timeout time.Duration) *resp.Reply {
	return c.serveChecked(entry.WriteKey, timeout, func(ctx context.Context) error {
		return c.server.opts.Gate.Scripts.Add(ctx, c.tenant, digit, script)
	})
}

// FlushScripts implements scripts.Store. The tenant's limits may reject the first key, but only delay later keys.
func (c scriptStore) FlushScripts(timeout time.Duration) *resp.Reply {
	return c.serveChecked(entry.WriteKey, timeout, func(ctx context.Context) error {
		i := 0
		update := func() error { return c.server.opts.Gate.Scripts.Clear(ctx, c.tenant, scriptstore.Digits[i]) }
		err := update()
		for i = 1; i < len(scriptstore.Digits) && err == nil; i++ {
			if err = retryLimited(ctx, update); err != nil {
				return &coord.WriteError{Outcome: coord.InDoubt, Err: err}
			}
		}
		return err
	})
}

// serveChecked is like serveCall, for the requests that a parser makes before connection.parse checks the connection.
func (c scriptStore) serveChecked(method *entry.Method, timeout time.Duration, handle func(context.Context) error) *resp.Reply {
	switch {
	case c.noTenant:
		return new(rejection(c.fail(errNoTenant, method == entry.ReadKey)))
	case c.closed != nil:
		return new(postponement(c.fail(c.closed, method == entry.ReadKey)))
	}
	return c.serveCall(&entry.Call{Method: method}, timeout, handle)
}
