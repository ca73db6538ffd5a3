package postgres

import (
	"sync"
	"testing"
	"time"

	"github.com/pairdb/coordinator/backends/internal/sqlstore"
	"github.com/pairdb/coordinator/backends/postgrestest"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
)

func TestPoolGrowsOnlyWhileCallsWait(t *testing.T) {
	for name, c := range map[string]struct {
		calls int
		each  time.Duration
		want  int
	}{
		"periodic queries overlap": {10, time.Millisecond, 1},
		"a slow start":             {10, 45 * time.Millisecond, 3},
		"many quick calls":         {250, time.Millisecond, 2},
		"the server stalls":        {100, 1500 * time.Millisecond, 15},
	} {
		virtualtime.Test(t, func(t *testing.T) {
			p := newPoolSize(1, 15)
			var calls sync.WaitGroup
			for range c.calls {
				calls.Go(func() {
					release := must.Value(p.acquire(t.Context()))(t)
					time.Sleep(c.each)
					release()
				})
			}
			calls.Wait()
			if p.size != c.want {
				t.Errorf("%s: got %d connections, want %d", name, p.size, c.want)
			}

			for range 4 {
				time.Sleep(shrinkInterval)
				p.shrink()
			}
			if p.size != 1 || len(p.free) != 1 {
				t.Errorf("%s: afterwards, %d of %d permits are free, want 1 of 1", name, len(p.free), p.size)
			}
		})
	}
}

func TestUnusedConnectionsAreClosed(t *testing.T) {
	t.Parallel()
	s := opened(t, Options{URL: postgrestest.Shared(t).Database(t), MinConnections: 1, MaxConnections: 2})
	// The inner call needs a second connection.
	must.Succeed(t, s.db.Update(t.Context(), func(sqlstore.Tx) error { return s.Ping(t.Context()) }))
	must.Eventually(t, "one connection is left", func() bool { return s.db.pool.Stat().TotalConns() == 1 })
}
