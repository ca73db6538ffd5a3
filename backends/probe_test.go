package backends

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/pairdb/coordinator/backends/postgres"
	"github.com/pairdb/coordinator/backends/postgrestest"
	"github.com/pairdb/coordinator/backends/redis"
	"github.com/pairdb/coordinator/backends/redistest"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
)

func TestAHangingWriteIsReportedAndNotRepeated(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var p writeProbe
		var writes atomic.Int32
		healed := make(chan struct{})
		go p.run(t.Context(), func(context.Context) error { writes.Add(1); <-healed; return nil })
		time.Sleep(time.Hour)
		if err := p.err(); !errors.Is(err, coord.ErrWritesRefused) || writes.Load() != 1 {
			t.Errorf("%d writes, error %v", writes.Load(), err)
		}
		close(healed)
		synctest.Wait()
		if err := p.err(); err != nil {
			t.Errorf("after the commit: %v", err)
		}
	})
}

// expectWrite repeats a write until the write succeeds or fails as wanted.
func expectWrite(t *testing.T, state string, write func(context.Context) error, works bool) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(20 * time.Millisecond) {
		ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
		err := write(ctx)
		cancel()
		if (err == nil) == works {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("%s: the write returns %v", state, err)
		}
	}
}

func TestProbeOfRedis(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Options{})
	store, err := redis.Open(redis.Options{Addresses: []string{server.Addr()}, MayLoseRecords: true})
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	do := func(args ...any) any {
		t.Helper()
		reply, err := server.Do(t.Context(), args...)
		if err != nil {
			t.Fatal(err)
		}
		return reply
	}
	write := writeRecords(store, "c1")
	for state, commands := range map[string][2][]any{
		"full":       {{"config", "set", "maxmemory", "1"}, {"config", "set", "maxmemory", "0"}},
		"replica":    {{"replicaof", "127.0.0.1", "1"}, {"replicaof", "no", "one"}},
		"no scripts": {{"acl", "setuser", "default", "-@scripting"}, {"acl", "setuser", "default", "+@all"}},
	} {
		do(commands[0]...)
		if write(t.Context()) == nil {
			t.Errorf("%s: the write succeeds", state)
		}
		do(commands[1]...)
		expectWrite(t, "after "+state, write, true)
	}
	if keys := do("dbsize"); keys != int64(0) {
		t.Errorf("%v keys are left", keys)
	}
}

func TestProbesOfPostgres(t *testing.T) {
	t.Parallel()
	server := postgrestest.Start(t)
	url := server.Database(t)
	store, err := postgres.Open(t.Context(), postgres.Options{URL: url})
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	write := writeCheckpoint(store, "c1")
	// query fails unless a condition holds.
	query := func(condition string) func(context.Context) error {
		return func(context.Context) error {
			conn, err := pgx.Connect(t.Context(), url)
			if err != nil {
				return err
			}
			defer conn.Close(t.Context())
			return conn.QueryRow(t.Context(), "SELECT 1 WHERE "+condition).Scan(new(int))
		}
	}
	for setting, value := range map[string]string{
		"default_transaction_read_only": "on", "synchronous_standby_names": "gone",
	} {
		server.Administer(t, url, "ALTER SYSTEM SET "+setting+" = '"+value+"'")
		server.Administer(t, url, "SELECT pg_reload_conf()")
		expectWrite(t, setting, write, false)
		for range 2 {
			ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
			if write(ctx) == nil {
				t.Errorf("%s: a later write succeeds", setting)
			}
			cancel()
		}
		expectWrite(t, "abandoned commits",
			query("NOT EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep')"), true)
		server.Administer(t, url, "ALTER SYSTEM RESET "+setting)
		server.Administer(t, url, "SELECT pg_reload_conf()")
		expectWrite(t, "after "+setting, write, true)
	}
	expectWrite(t, "rows of probes", query("NOT EXISTS (SELECT FROM checkpoints)"), true)
}
