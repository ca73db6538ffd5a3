package redis

import (
	"context"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/scriptstore"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
)

// Scripts implements scripts.Store.
func (s *session) Scripts(digit byte) (stored []scriptstore.Script, failed *resp.Reply) {
	failed = s.serveChecked(entry.ReadKey, walkTimeout, func(ctx context.Context) (err error) {
		stored, err = s.gate.Scripts.Bucket(ctx, s.tenant, digit)
		return err
	})
	return stored, failed
}

// AddScript implements scripts.Store.
func (s *session) AddScript(digit byte, script scriptstore.Script, timeout time.Duration) *resp.Reply {
	return s.serveChecked(entry.WriteKey, timeout, func(ctx context.Context) error {
		return s.gate.Scripts.Add(ctx, s.tenant, digit, script)
	})
}

// FlushScripts implements scripts.Store. The tenant's limits may reject the first key, but only delay later keys.
func (s *session) FlushScripts(timeout time.Duration) *resp.Reply {
	return s.serveChecked(entry.WriteKey, timeout, func(ctx context.Context) error {
		i := 0
		update := func() error { return s.gate.Scripts.Clear(ctx, s.tenant, scriptstore.Digits[i]) }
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
func (s *session) serveChecked(
	method *entry.Method, timeout time.Duration, handle func(context.Context) error,
) *resp.Reply {
	switch {
	case s.noTenant:
		return new(rejection(s.fail(errNoTenant, method == entry.ReadKey)))
	case s.closed != nil:
		return new(postponement(s.fail(s.closed, method == entry.ReadKey)))
	}
	return s.serveCall(&entry.Call{Method: method}, timeout, handle)
}
