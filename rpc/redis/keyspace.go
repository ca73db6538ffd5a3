package redis

import (
	"cmp"
	"context"
	"errors"
	"strconv"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/coord/panics"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/check"
	"github.com/pairdb/coordinator/rpc/limit"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
)

const (
	// walkTimeout limits the duration of a command that visits all keys. maxWalkBytes limits the size of the reply.
	walkTimeout  = 2 * time.Minute
	maxWalkBytes = 64 << 20
	// flushWidth is how many deletes of FLUSHDB or FLUSHALL are in flight at once.
	flushWidth = 64
)

var errWalkBytes = check.Invalid("the keys take more than %d bytes; use SCAN", maxWalkBytes)

// Page implements command.Keyspace. The cursor is the high bits of the ring token at which the page begins.
func (s *session) Page(
	db int, prefix string, cursor uint64, limit int, continues bool,
) (page coord.KeysPage, next uint64, failed *resp.Reply) {
	call := entry.Call{Method: entry.ListKeys}
	failed = s.serveCall(&call, walkTimeout, func(ctx context.Context) (err error) {
		page, next, err = pageAt(s.tenant, cursor, func(after *coord.Cursor) (listed coord.KeysPage, err error) {
			list := func() (err error) {
				listed, err = s.gate.Listings.KeysFrom(ctx, s.tenant, db, prefix, after, limit, s.debt)
				return err
			}
			if continues {
				// Redis libraries do not retry. A rejected iteration would begin again, and so never end.
				err = retryLimited(ctx, list)
			} else {
				err = list()
			}
			return listed, err
		})
		return err
	})
	return page, next, failed
}

// Walk implements command.Keyspace.
func (s *session) Walk(db int, prefix string, visit func(key string) (kept int, more bool)) *resp.Reply {
	held := 0
	defer func() { s.memory.Hold(-held) }()
	return s.serveCall(&entry.Call{Method: entry.MethodNamed("ScanKeys")},
		walkTimeout, func(ctx context.Context) error {
			return s.eachPage(ctx, db, prefix, prefix != "", func(page *coord.KeysPage) (bool, error) {
				bytes := 0
				kept := 0
				more := true
				err := s.gate.Compute(ctx, s.tenant, time.Now(), func() {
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
				case held+bytes > limit.Large && !s.memory.HasRoom(bytes):
					return false, limit.ErrNoMemory
				}
				held += bytes
				s.memory.Hold(bytes)
				return true, nil
			})
		})
}

// AwaitRate implements command.Keyspace.
func (s *session) AwaitRate() {
	ctx, cancel := context.WithTimeout(s.ctx, walkTimeout)
	defer cancel()
	s.gate.Listings.AwaitRate(ctx, s.tenant)
}

// Continue implements scripts.Session.
func (s *session) Continue(list func()) {
	s.debt = limit.MaxRequestDebt
	defer func() { s.debt = 0 }()
	list()
}

// Compute implements command.Keyspace.
func (s *session) Compute(work func()) *resp.Reply { return s.compute(time.Now(), work) }

// compute calls work once the tenant has a CPU slot. began is when the client's command
// started. The result is an error reply, or nil.
func (s *session) compute(began time.Time, work func()) *resp.Reply {
	if err := s.gate.Compute(s.ctx, s.tenant, began, work); err != nil {
		return new(rejection(s.fail(err, true)))
	}
	return nil
}

// refuseFlush returns nil if the caller may flush. Otherwise it reports the attempt, and returns the error reply.
func (s *session) refuseFlush() *resp.Reply {
	err := s.caller.MayWrite(s.tenant, "")
	if err == nil {
		return nil
	}
	call := entry.Call{Method: entry.FlushKeys, Target: s.tenant, NoEffect: true}
	return s.serveCall(&call, walkTimeout, func(context.Context) error { return err })
}

// Flush implements command.Keyspace.
func (s *session) Flush(db int) resp.Reply {
	call := entry.Call{Method: entry.FlushKeys, Target: s.tenant, NoEffect: true}
	if db != coord.AllDatabases {
		call.Target += ":" + strconv.Itoa(db)
	}
	defer s.censuses.forget(s.tenant)
	if failed := s.serveCall(&call, walkTimeout, func(ctx context.Context) error {
		var changed atomic.Bool
		err := s.eachPage(ctx, db, "", db != coord.AllDatabases, func(page *coord.KeysPage) (bool, error) {
			return true, s.deleteKeys(ctx, page.Keys, &changed)
		})
		call.NoEffect = !changed.Load()
		switch {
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
func (s *session) deleteKeys(ctx context.Context, keys []string, changed *atomic.Bool) error {
	for len(keys) > 0 {
		started, err := s.deleteSome(ctx, keys, changed)
		keys = keys[started:]

		// A rejection is that of the keys that are left, because deleteKey repeats its own until ctx ends.
		rejected, limited := errors.AsType[*limit.Rejection](err)
		if err != nil && (!limited || ctx.Err() != nil) {
			return err
		}
		if limited && !backoff.Sleep(ctx, max(rejected.After, time.Millisecond)) {
			return err
		}
	}
	return nil
}

// deleteSome deletes keys as one batch, and returns for how many the tenant's rate had time.
func (s *session) deleteSome(ctx context.Context, keys []string, changed *atomic.Bool) (started int, err error) {
	batch := s.gate.NewGroup(s.caller, s.tenant, limit.Divisible)
	for _, key := range keys {
		batch.Add(s.deletion(key), false)
	}
	if err := batch.Admit(ctx); err != nil {
		return 0, err
	}
	defer batch.Release()

	deletes, running := errgroup.WithContext(ctx)
	deletes.SetLimit(min(flushWidth, batch.Width()))
	for _, key := range keys {
		if _, err = batch.Await(running); err != nil {
			break
		}
		started++
		deletes.Go(func() (fault error) {
			defer panics.Handle(func(err error) {
				changed.Store(true)
				fault = err
			})
			return s.deleteKey(running, batch, key, changed)
		})
	}
	return started, cmp.Or(deletes.Wait(), err)
}

// deleteKey runs one operation of deleteSome.
func (s *session) deleteKey(ctx context.Context, batch *entry.Group, key string, changed *atomic.Bool) error {
	write := batch.Write
	return retryLimited(ctx, func() error {
		_, err := write(ctx, s.deletion(key))
		write = s.gate.Write // The batch pays for only one attempt.
		failed, ok := errors.AsType[*coord.WriteError](err)
		if err == nil || (ok && failed.Outcome == coord.InDoubt) {
			changed.Store(true)
		}
		return err
	})
}

func (s *session) deletion(key string) *entry.KeyRequest {
	return &entry.KeyRequest{Tenant: s.tenant, Key: key, Delete: true, Raw: true}
}

// eachPage passes each page of a database's keys to visit, until visit returns false or an error.
// The tenant's rate limits may reject the first page, but only delay later pages.
// With byName, the cost grows only with the selected keys. The order of tokens is cheaper for most of a tenant's keys.
func (s *session) eachPage(
	ctx context.Context, db int, prefix string, byName bool, visit func(*coord.KeysPage) (more bool, err error),
) error {
	var page coord.KeysPage
	if !byName {
		page.Next = new(coord.Cursor)
	}
	next := func() error {
		if err := s.gate.Traffic.Closed(); err != nil {
			return err
		}
		listed, err := s.gate.Listings.KeysFrom(ctx, s.tenant, db, prefix, page.Next, check.MaxPageSize, s.debt)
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
		if !ok || !backoff.Sleep(ctx, max(rejected.After, time.Millisecond)) {
			return err
		}
	}
	return ctx.Err()
}
