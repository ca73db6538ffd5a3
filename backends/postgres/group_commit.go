package postgres

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
)

const (
	// maxCommits bounds the transactions in flight: one transaction runs while a second waits for the disk.
	maxCommits = 2
	// slowCommit is the time after which a transaction no longer counts towards maxCommits, so that a silent
	// connection delays only the requests in one transaction.
	slowCommit = 50 * time.Millisecond
	// shareLockTimeout is how long a transaction of several requests waits for a row lock. Each request then tries alone.
	shareLockTimeout = "100ms"
	// maxSteps bounds the row changes that share a transaction.
	maxSteps = 256
)

// step is one caller's change of one row, which may share a transaction with others. A step must be idempotent.
type step struct {
	row []byte // row is the primary key.
	// queue adds the SQL that changes the row to a batch. The statements' callbacks may run more than once, even after
	// groupCommit.do has failed.
	queue func(*pgx.Batch)

	ctx  context.Context
	done chan error
}

// groupCommit runs concurrent row changes as one transaction, which needs only one round trip and one flush of the
// log. A group forms while earlier transactions are in flight; a single change is sent at once.
type groupCommit struct {
	db   *database
	life context.Context // life is the store's context, whose end cancels the transactions in flight.

	mu      sync.Mutex
	waiting []*step
	commits int
}

// do changes a row, and returns after the commit. After an error, the change may still have taken effect.
func (g *groupCommit) do(ctx context.Context, row []byte, queue func(*pgx.Batch)) error {
	ctx, cancel := context.WithTimeout(ctx, g.db.timeout)
	defer cancel()
	s := &step{row: row, queue: queue, ctx: ctx, done: make(chan error, 1)}
	g.mu.Lock()
	g.waiting = append(g.waiting, s)
	if g.commits < maxCommits {
		g.commits++
		go g.run()
	}
	g.mu.Unlock()
	select {
	case err := <-s.done:
		return cmp.Or(err, ctx.Err()) // The method commit silently omits a change whose context has ended.
	case <-ctx.Done():
		return ctx.Err()
	}
}

// run commits groups of changes until none waits. If a commit is slow, a new goroutine takes over and this one ends.
func (g *groupCommit) run() {
	for group := g.take(); group != nil; group = g.take() {
		successor := time.AfterFunc(slowCommit, g.run)
		err := g.commit(group)
		for _, s := range group {
			if len(group) > 1 && code(err) == codeLockTimeout {
				go func() { s.done <- g.commit([]*step{s}) }()
			} else {
				s.done <- err
			}
		}
		if !successor.Stop() {
			return
		}
	}
}

// take returns the oldest row changes whose callers still wait. If there is none, the calling goroutine stops counting
// towards the limit of transactions in flight (maxCommits).
func (g *groupCommit) take() []*step {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.waiting = slices.DeleteFunc(g.waiting, func(s *step) bool { return s.ctx.Err() != nil })
	n := min(len(g.waiting), maxSteps)
	if n == 0 {
		g.commits--
		return nil
	}
	group := slices.Clone(g.waiting[:n])
	g.waiting = slices.Delete(g.waiting, 0, n)
	return group
}

func (g *groupCommit) commit(group []*step) error {
	// All transactions lock rows in the same order, which prevents deadlocks.
	slices.SortStableFunc(group, func(a, b *step) int { return bytes.Compare(a.row, b.row) })
	var latest time.Time
	for _, s := range group {
		if deadline, _ := s.ctx.Deadline(); deadline.After(latest) {
			latest = deadline
		}
	}
	ctx, cancel := context.WithDeadline(g.life, latest)
	defer cancel()
	return retryWhileUnreachable(ctx, func(ctx context.Context) error {
		var b pgx.Batch
		if len(group) > 1 {
			b.Queue("SELECT set_config('lock_timeout', '" + shareLockTimeout + "', true)")
		}
		for _, s := range group {
			if s.ctx.Err() == nil {
				s.queue(&b)
			}
		}
		return g.db.pool.SendBatch(ctx, &b).Close()
	})
}
