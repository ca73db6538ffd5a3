package redis

import (
	"context"
	"errors"
	"strconv"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/ring"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/check"
	"github.com/pairdb/coordinator/rpc/limit"
	"github.com/pairdb/coordinator/rpc/redis/internal/command"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
)

const (
	// cursorShift shortens a ring token to a SCAN cursor of 53 bits, because some clients keep a cursor
	// in a floating-point number.
	cursorShift = 64 - command.CursorBits
	// walkTimeout limits the duration of a command that visits all keys. maxWalkBytes limits the size of the reply.
	walkTimeout  = 2 * time.Minute
	maxWalkBytes = 64 << 20
	// flushWidth is how many deletes of FLUSHDB or FLUSHALL are in flight at once.
	flushWidth = 64
)

var errWalkBytes = check.Invalid("the keys take more than %d bytes; use SCAN", maxWalkBytes)

// serveCall checks, runs and reports a request that concerns no single key. The result is an error reply, or nil.
func (c *connection) serveCall(call *entry.Call, timeout time.Duration, handle func(context.Context) error) *resp.Reply {
	ctx, cancel := context.WithTimeout(c.ctx, timeout)
	defer cancel()
	call.Source, call.Tenant, call.Caller = c, c.tenant, c.caller
	failure := c.server.opts.Gate.Serve(ctx, call, entry.Token{}, func(ctx context.Context) error {
		if err := call.Allow(); err != nil {
			return err
		}
		return handle(ctx)
	})
	if failure != nil {
		return new(rejection(failure))
	}
	return nil
}

// Page implements command.Keyspace. The cursor is the high bits of the ring token at which the page begins.
func (c *connection) Page(db int, prefix string, cursor uint64, limit int) (page coord.KeysPage, next uint64, failed *resp.Reply) {
	failed = c.serveCall(&entry.Call{Method: entry.MethodNamed("ListKeys")}, walkTimeout, func(ctx context.Context) (err error) {
		page, err = c.server.opts.Gate.Listings.KeysFrom(ctx, c.tenant, db, prefix, &coord.Cursor{Position: coord.Position{Token: ring.Token(cursor << cursorShift)}}, limit, c.continues)
		return err
	})
	if failed != nil || page.Next == nil {
		return page, 0, failed
	}
	next = uint64(page.Next.Token) >> cursorShift
	switch n := len(page.Keys); {
	case next <= cursor:
		next = (cursor + 1) % (1 << command.CursorBits)
	case n > 0 && page.Keys[n-1] == page.Next.Key:
		page.Keys = page.Keys[:n-1]
	}
	return page, next, nil
}

// Walk implements command.Keyspace.
func (c *connection) Walk(db int, prefix string, visit func(key string) (kept int, more bool)) *resp.Reply {
	held := 0
	defer func() { c.memory.Hold(-held) }()
	return c.serveCall(&entry.Call{Method: entry.MethodNamed("ScanKeys")}, walkTimeout, func(ctx context.Context) error {
		return c.eachPage(ctx, db, prefix, prefix != "", func(page *coord.KeysPage) (bool, error) {
			bytes, kept, more := 0, 0, true
			err := c.server.opts.Gate.Compute(ctx, c.tenant, time.Now(), func() {
				for i := 0; more && i < len(page.Keys); i++ {
					kept, more = visit(page.Keys[i])
					bytes += kept
				}
			})
			switch {
			case err != nil || !more:
				return false, err
			case held+bytes > maxWalkBytes:
				return false, errWalkBytes
			case held+bytes > limit.Large && !c.memory.HasRoom(bytes):
				return false, entry.ErrNoMemory
			}
			held += bytes
			c.memory.Hold(bytes)
			return true, nil
		})
	})
}

// Continue implements scripts.Client.
func (c *connection) Continue(list func()) {
	c.continues = true
	defer func() { c.continues = false }()
	list()
}

// Compute implements command.Keyspace.
func (c *connection) Compute(work func()) *resp.Reply { return c.compute(time.Now(), work) }

// compute calls work when the CPU scheduler gives the tenant a turn. The argument began is when the client's command
// started. The result is an error reply, or nil.
func (c *connection) compute(began time.Time, work func()) *resp.Reply {
	if err := c.server.opts.Gate.Compute(c.ctx, c.tenant, began, work); err != nil {
		return new(rejection(c.fail(err, true)))
	}
	return nil
}

// Flush implements command.Keyspace.
func (c *connection) Flush(db int) resp.Reply {
	call := entry.Call{Method: entry.FlushKeys, Target: c.tenant, NoEffect: true}
	if db != coord.AllDatabases {
		call.Target += ":" + strconv.Itoa(db)
	}
	defer c.server.censuses.forget(c.tenant)
	if failed := c.serveCall(&call, walkTimeout, func(ctx context.Context) error {
		var changed atomic.Bool
		err := c.eachPage(ctx, db, "", db != coord.AllDatabases, func(page *coord.KeysPage) (bool, error) {
			return true, c.deleteKeys(ctx, page.Keys, &changed)
		})
		switch call.NoEffect = !changed.Load(); {
		case err == nil:
			return nil
		case call.NoEffect:
			return &coord.WriteError{Outcome: coord.NotApplied, Err: err}
		}
		return &coord.WriteError{Outcome: coord.InDoubt, Err: err}
	}); failed != nil {
		return *failed
	}
	return resp.OK()
}

// deleteKeys deletes keys, given in the encoding of package keyname, until a delete fails. deleteKeys sets changed
// if any delete may have taken effect.
func (c *connection) deleteKeys(ctx context.Context, keys []string, changed *atomic.Bool) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(flushWidth)
	for _, key := range keys {
		group.Go(func() error {
			return retryLimited(ctx, func() error {
				_, err := c.server.opts.Gate.Write(ctx, &entry.KeyRequest{Tenant: c.tenant, Key: key, Delete: true, Raw: true})
				if failed, ok := errors.AsType[*coord.WriteError](err); err == nil || ok && failed.Outcome == coord.InDoubt {
					changed.Store(true)
				}
				return err
			})
		})
	}
	return group.Wait()
}

// eachPage passes each page of a database's keys to visit, until visit returns false or an error.
// The tenant's rate limits may reject the first page, but only delay later pages.
// With byName, the cost grows only with the selected keys. The order of tokens is cheaper for most of a tenant's keys.
func (c *connection) eachPage(ctx context.Context, db int, prefix string, byName bool, visit func(*coord.KeysPage) (more bool, err error)) error {
	var page coord.KeysPage
	if !byName {
		page.Next = new(coord.Cursor)
	}
	gate := c.server.opts.Gate
	next := func() error {
		if err := gate.Traffic.Closed(); err != nil {
			return err
		}
		listed, err := gate.Listings.KeysFrom(ctx, c.tenant, db, prefix, page.Next, check.MaxPageSize, c.continues)
		if err == nil {
			page = listed
		}
		return err
	}
	for err := next(); ; err = retryLimited(ctx, next) {
		if err != nil {
			return err
		}
		if more, err := visit(&page); !more || err != nil || page.Next == nil {
			return err
		}
	}
}

// retryLimited repeats an operation while the tenant's limits reject the operation, until ctx ends.
func retryLimited(ctx context.Context, operation func() error) error {
	for ctx.Err() == nil {
		err := operation()
		rejected, ok := errors.AsType[*limit.Rejection](err)
		if !ok {
			return err
		}
		if !backoff.Sleep(ctx, max(rejected.After, time.Millisecond)) {
			return err
		}
	}
	return ctx.Err()
}
