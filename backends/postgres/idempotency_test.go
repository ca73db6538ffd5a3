package postgres

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/pairdb/coordinator/backends/postgrestest"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/conformance"
)

func openedIdempotency(t *testing.T, opts Options, records IdempotencyOptions) *Idempotency {
	t.Helper()
	c, err := OpenIdempotency(t.Context(), opts, records)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { closed(t, c) })
	return c
}

func TestIdempotencyConformance(t *testing.T) {
	t.Parallel()
	var mu sync.Mutex
	urls := map[coord.Idempotency]string{}
	keep := func(c *Idempotency, url string) *Idempotency {
		mu.Lock()
		defer mu.Unlock()
		urls[c] = url
		return c
	}
	peer := func(t *testing.T, store coord.Idempotency) coord.Idempotency {
		mu.Lock()
		url := urls[store]
		mu.Unlock()
		return keep(openedIdempotency(t, Options{URL: url}, IdempotencyOptions{TTL: store.(*Idempotency).ttl}), url)
	}
	conformance.Idempotency(t, conformance.IdempotencySuite{
		Open: func(t *testing.T, ttl time.Duration) (coord.Idempotency, func(time.Duration)) {
			url := postgrestest.Shared(t).Database(t)
			c := keep(openedIdempotency(t, Options{URL: url}, IdempotencyOptions{TTL: ttl}), url)
			// The clock is the server's; moving every end is the same.
			return c, func(d time.Duration) {
				conn := must(pgx.Connect(t.Context(), url))(t)
				defer hangUp(conn)
				must(conn.Exec(t.Context(), "UPDATE idempotency_records SET ends = ends - $1::interval", d))(t)
			}
		},
		Peer: peer,
		Reopen: func(t *testing.T, store coord.Idempotency) coord.Idempotency {
			closed(t, store)
			return peer(t, store)
		},
	})
}

var (
	someKey = coord.IdempotentRequest{Tenant: "t", Key: "k", IdempotencyKey: "i"}
	someTry = coord.AttemptID{1}
)

func head(timestamp int64) coord.Head {
	return coord.Head{Timestamp: timestamp, Writer: coord.Writer{ID: "c1", Incarnation: 1}}
}

// Leases end by the server's clock, which no test moves.
func TestRecordsExpireByTheServersClock(t *testing.T) {
	c := openedIdempotency(t, Options{URL: postgrestest.Shared(t).Database(t)}, IdempotencyOptions{TTL: 100 * time.Millisecond})
	const lease = 100 * time.Millisecond
	began := time.Now()
	if record := must(c.Reserve(t.Context(), someKey, coord.Fingerprint{}, someTry, lease))(t); record.Attempt != someTry {
		t.Fatalf("reserved, got %+v", record)
	}
	other := coord.AttemptID{2}
	eventually(t, "the lease's end", func() bool {
		return must(c.Reserve(t.Context(), someKey, coord.Fingerprint{}, other, time.Hour))(t).Attempt == other
	})
	if took := time.Since(began); took < lease {
		t.Errorf("a lease of %v ended after %v", lease, took)
	}
	began = time.Now()
	if record := must(c.AssignVersion(t.Context(), someKey, coord.Fingerprint{}, other, head(7), nil))(t); record.State != coord.RecordAssigned {
		t.Fatalf("assigned, got %+v", record)
	}
	eventually(t, "the assigned record's end", func() bool {
		return must(c.Reserve(t.Context(), someKey, coord.Fingerprint{}, someTry, time.Hour))(t).State == coord.RecordReserved
	})
	if took := time.Since(began); took < c.ttl {
		t.Errorf("a record with a TTL of %v ended after %v", c.ttl, took)
	}
}

func TestRecordsAreSwept(t *testing.T) {
	s := opened(t, Options{URL: postgrestest.Shared(t).Database(t)})
	c := must(s.Idempotency(IdempotencyOptions{}))(t)
	t.Cleanup(func() { closed(t, c) })
	for i := range 5 {
		key := coord.IdempotentRequest{Tenant: "t", Key: "k", IdempotencyKey: fmt.Sprint(i)}
		must(c.Reserve(t.Context(), key, coord.Fingerprint{}, someTry, time.Hour))(t)
	}
	must(s.db.pool.Exec(t.Context(), "UPDATE idempotency_records SET ends = ends - interval '2 hours' WHERE id IN (SELECT id FROM idempotency_records LIMIT 3)"))(t)
	for _, want := range []int{3, 0} {
		if got := must(c.cleanUpBatch(t.Context()))(t); got != want {
			t.Errorf("swept %d records, want %d", got, want)
		}
	}
	var left int
	if err := s.db.pool.QueryRow(t.Context(), "SELECT count(*) FROM idempotency_records").Scan(&left); err != nil || left != 2 {
		t.Errorf("%d records are left, %v; want 2", left, err)
	}
}

func TestCleanupDoesNotReadLiveRecords(t *testing.T) {
	t.Parallel()
	const live = 20_000
	c := openedIdempotency(t, Options{URL: postgrestest.Shared(t).Database(t)}, IdempotencyOptions{})
	must(c.db.pool.Exec(t.Context(), `INSERT INTO idempotency_records (id, state, level, fingerprint, attempt, ends)
		SELECT decode(md5(i::text), 'hex'), 1, 0, '', '', now() + i * interval '1 hour' FROM generate_series(0, $1) AS i`, live))(t)
	must(c.db.pool.Exec(t.Context(), "ANALYZE idempotency_records"))(t)
	for _, mode := range []string{"force_custom_plan", "force_generic_plan"} {
		t.Run(mode, func(t *testing.T) {
			tx := must(c.db.pool.Begin(t.Context()))(t)
			defer func() { _ = tx.Rollback(t.Context()) }()
			rowsRead := func() (n int64) {
				const query = "SELECT seq_tup_read + idx_tup_fetch FROM pg_stat_xact_user_tables WHERE relname = 'idempotency_records'"
				if err := tx.QueryRow(t.Context(), query).Scan(&n); err != nil {
					t.Fatal(err)
				}
				return n
			}
			must(tx.Exec(t.Context(), "SET LOCAL plan_cache_mode = "+mode))(t)
			before := rowsRead()
			removed := must(tx.Exec(t.Context(), deleteExpired, cleanupBatch))(t).RowsAffected()
			if read := rowsRead() - before; removed != 1 || read < 1 || read > 10 {
				t.Errorf("read %d rows to remove %d of %d records; want 1 to 10 rows, and 1 record", read, removed, live+1)
			}
		})
	}
}

func TestRecordsThatAreRejected(t *testing.T) {
	c := openedIdempotency(t, Options{URL: postgrestest.Shared(t).Database(t)}, IdempotencyOptions{})
	for what, version := range map[string]coord.Head{
		"none": {}, "before 1970": head(-1), "no writer": {Timestamp: 1}, "long writer": {Timestamp: 1, Writer: coord.Writer{ID: strings.Repeat("c", 257)}},
	} {
		if _, err := c.AssignVersion(t.Context(), someKey, coord.Fingerprint{}, someTry, version, nil); !errors.Is(err, coord.ErrInvalidRequest) {
			t.Errorf("assignment of version %s: got %v, want ErrInvalidRequest", what, err)
		}
	}
	for _, level := range []coord.Level{coord.LevelDefault, coord.All + 1} {
		if err := c.Complete(t.Context(), someKey, head(1), level); !errors.Is(err, coord.ErrInvalidRequest) {
			t.Errorf("complete at level %d: got %v, want ErrInvalidRequest", level, err)
		}
	}
	if _, err := OpenIdempotency(t.Context(), Options{}, IdempotencyOptions{}); err == nil {
		t.Error("no url was accepted")
	}
	if _, err := OpenIdempotency(t.Context(), Options{URL: postgrestest.Shared(t).Database(t)}, IdempotencyOptions{TTL: -1}); err == nil {
		t.Error("a negative TTL was accepted")
	}
}

func TestCorruptRecord(t *testing.T) {
	t.Parallel()
	c := openedIdempotency(t, Options{URL: postgrestest.Shared(t).Database(t)}, IdempotencyOptions{})
	must(c.Reserve(t.Context(), someKey, coord.Fingerprint{}, someTry, time.Hour))(t)
	must(c.AssignVersion(t.Context(), someKey, coord.Fingerprint{}, someTry, head(1), nil))(t)
	for _, damage := range []string{"assigned = NULL", `assigned = '\x00'`, "state = 9", "level = 9", `attempt = '\x01'`} {
		tx := must(c.db.pool.Begin(t.Context()))(t)
		must(tx.Exec(t.Context(), "CREATE TABLE IF NOT EXISTS whole AS SELECT * FROM idempotency_records"))(t)
		must(tx.Exec(t.Context(), "UPDATE idempotency_records SET "+damage))(t)
		if err := tx.Commit(t.Context()); err != nil {
			t.Fatal(err)
		}
		_, err := c.Reserve(t.Context(), someKey, coord.Fingerprint{}, someTry, time.Hour)
		if !errors.Is(err, coord.ErrCorrupt) || !errors.Is(err, coord.ErrIdempotencyUnavailable) {
			t.Errorf("%s: got %v, want ErrCorrupt as ErrIdempotencyUnavailable", damage, err)
		}
		must(c.db.pool.Exec(t.Context(), "DELETE FROM idempotency_records; INSERT INTO idempotency_records SELECT * FROM whole"))(t)
	}
}

func TestIdempotencyAfterClose(t *testing.T) {
	c := openedIdempotency(t, Options{URL: postgrestest.Shared(t).Database(t)}, IdempotencyOptions{})
	closed(t, c)
	ctx := context.Background()
	_, reserve := c.Reserve(ctx, someKey, coord.Fingerprint{}, someTry, time.Minute)
	_, assign := c.AssignVersion(ctx, someKey, coord.Fingerprint{}, someTry, head(1), nil)
	for what, err := range map[string]error{
		"reserve": reserve, "assign": assign, "complete": c.Complete(ctx, someKey, head(1), coord.One),
		"release": c.Release(ctx, someKey, someTry), "ping": c.Ping(ctx),
	} {
		if !errors.Is(err, coord.ErrIdempotencyUnavailable) {
			t.Errorf("%s after close: got %v", what, err)
		}
	}
}

func numbered(i int) coord.IdempotentRequest {
	return coord.IdempotentRequest{Tenant: "t", Key: "k", IdempotencyKey: fmt.Sprint(i)}
}

// reserveTogether starts reservations of numbered records as one group, and returns their errors by number.
func reserveTogether(t *testing.T, c *Idempotency, steps int) []chan error {
	c.group.commits = maxCommits // as if these were in flight
	results := make([]chan error, steps)
	for i := range results {
		results[i] = make(chan error, 1)
		go func() {
			attempt := coord.AttemptID{byte(i)}
			record, err := c.Reserve(t.Context(), numbered(i), coord.Fingerprint{}, attempt, time.Hour)
			if err == nil && record.Attempt != attempt {
				err = fmt.Errorf("step %d got %+v, want its own reservation", i, record)
			}
			results[i] <- err
		}()
	}
	eventually(t, "all steps wait", func() bool {
		c.group.mu.Lock()
		defer c.group.mu.Unlock()
		return len(c.group.waiting) == steps
	})
	go c.group.run()
	return results
}

func TestWaitingStepsShareATransaction(t *testing.T) {
	t.Parallel()
	c := openedIdempotency(t, Options{URL: postgrestest.Shared(t).Database(t)}, IdempotencyOptions{})
	for _, result := range reserveTogether(t, c, 20) {
		if err := <-result; err != nil {
			t.Error(err)
		}
	}
	var transactions int
	if err := c.db.pool.QueryRow(t.Context(), "SELECT count(DISTINCT xmin::text) FROM idempotency_records").Scan(&transactions); err != nil || transactions != 1 {
		t.Errorf("%d transactions wrote the records, %v; want 1", transactions, err)
	}
}

// lockedRecord returns a store in which another transaction has locked record 0 until the test ends.
func lockedRecord(t *testing.T) *Idempotency {
	url := postgrestest.Shared(t).Database(t)
	other := openedIdempotency(t, Options{URL: url, StatementTimeout: time.Hour}, IdempotencyOptions{})
	must(other.Reserve(t.Context(), numbered(0), coord.Fingerprint{}, someTry, time.Hour))(t)
	tx := must(other.db.pool.Begin(t.Context()))(t)
	must(tx.Exec(t.Context(), "SELECT FROM idempotency_records FOR UPDATE"))(t)
	t.Cleanup(func() { _ = tx.Rollback(context.Background()) })
	return openedIdempotency(t, Options{URL: url, StatementTimeout: time.Hour, LockTimeout: time.Hour}, IdempotencyOptions{})
}

func TestLockedRecordDoesNotStopItsGroup(t *testing.T) {
	t.Parallel()
	for _, result := range reserveTogether(t, lockedRecord(t), 4)[1:] {
		select {
		case err := <-result:
			if err != nil {
				t.Error(err)
			}
		case <-time.After(30 * time.Second):
			t.Fatal("a step waits for the lock of another one")
		}
	}
}

func TestSlowTransactionsDoNotStopLaterSteps(t *testing.T) {
	t.Parallel()
	c := lockedRecord(t)
	for i := range maxCommits {
		go c.Release(t.Context(), numbered(0), someTry)
		eventually(t, "the step waits for the lock", func() bool {
			var waiting int
			err := c.db.pool.QueryRow(t.Context(), "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'").Scan(&waiting)
			return err == nil && waiting == i+1
		})
	}
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	must(c.Reserve(ctx, numbered(1), coord.Fingerprint{}, someTry, time.Hour))(t)
}

func BenchmarkIdempotentRequest(b *testing.B) {
	url := postgrestest.Shared(b).Database(b)
	c, err := OpenIdempotency(b.Context(), Options{URL: url}, IdempotencyOptions{})
	if err != nil {
		b.Fatal(err)
	}
	defer c.Close()
	for i := 0; b.Loop(); i++ {
		key := coord.IdempotentRequest{Tenant: "t", Key: "k", IdempotencyKey: fmt.Sprint(i)}
		if _, err := c.Reserve(b.Context(), key, coord.Fingerprint{}, someTry, time.Minute); err != nil {
			b.Fatal(err)
		}
		if _, err := c.AssignVersion(b.Context(), key, coord.Fingerprint{}, someTry, head(int64(i+1)), nil); err != nil {
			b.Fatal(err)
		}
	}
}
