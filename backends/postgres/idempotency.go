package postgres

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/pairdb/coordinator/backends/internal/sqlstore"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/coord/idempotency"
)

const (
	// Each coordinator removes expired records about once per cleanupInterval, cleanupBatch records at a time.
	cleanupInterval = time.Minute
	cleanupBatch    = 1000
)

// IdempotencyOptions are the options of Idempotency. Zero values take the defaults.
type IdempotencyOptions struct {
	// TTL is how long a record is kept once the request's write has a version. The default is coord.DefaultIdempotencyTTL.
	TTL time.Duration
	// Warn is called with each failure in the background, from any goroutine.
	Warn func(message string)
}

// Idempotency stores idempotency records in Postgres. When a call returns, the change is on the disks of the server
// and of all synchronous standbys, so a failover to such a standby loses nothing. Reservations and records expire by
// the database's clock. Concurrent calls share a round trip and a transaction, which works through any connection
// pooler. Idempotency is safe for concurrent use.
type Idempotency struct {
	db    *database
	own   bool // own is set if Close closes the pool.
	ttl   time.Duration
	warn  func(string)
	group *groupCommit

	stop    context.CancelFunc
	cleanup sync.WaitGroup
}

// Idempotency returns an idempotency store that shares the database and the pool of s, and must be closed before s.
func (s *Store) Idempotency(opts IdempotencyOptions) (*Idempotency, error) {
	return newIdempotency(s.db, false, opts)
}

// OpenIdempotency opens an idempotency store with a separate pool, and creates tables as Open does.
// The error wraps coord.ErrIdempotencyUnavailable if another attempt may succeed.
func OpenIdempotency(ctx context.Context, opts Options, records IdempotencyOptions) (*Idempotency, error) {
	db, err := openDatabase(ctx, &opts, "open idempotency store in Postgres", coord.ErrIdempotencyUnavailable)
	if err != nil {
		return nil, err
	}
	c, err := newIdempotency(db, true, records)
	if err != nil {
		db.close()
	}
	return c, err
}

func newIdempotency(db *database, own bool, opts IdempotencyOptions) (*Idempotency, error) {
	opts.TTL = cmp.Or(opts.TTL, coord.DefaultIdempotencyTTL)
	if opts.TTL < 0 {
		return nil, fmt.Errorf("open idempotency store in Postgres: TTL %v is negative", opts.TTL)
	}
	if opts.Warn == nil {
		opts.Warn = func(string) {}
	}
	ctx, stop := context.WithCancel(context.Background())
	c := &Idempotency{
		db: db, own: own, ttl: opts.TTL, warn: opts.Warn, group: &groupCommit{db: db, life: ctx}, stop: stop,
	}
	c.cleanup.Go(func() { c.cleanUp(ctx) })
	return c, nil
}

const recordColumns = "state, level, fingerprint, attempt, assigned"

// recordRow contains the recordColumns of a row.
type recordRow struct {
	found                          bool
	state, level                   int16
	fingerprint, attempt, assigned []byte
}

func (r *recordRow) scan(row pgx.Row) error {
	err := row.Scan(&r.state, &r.level, &r.fingerprint, &r.attempt, &r.assigned)
	r.found = err == nil
	if noRows(err) {
		return nil
	}
	return err
}

// record returns the zero IdempotencyRecord if there was no row.
func (r *recordRow) record() (c coord.IdempotencyRecord, err error) {
	if !r.found {
		return c, nil
	}
	c.State, c.Level = coord.RecordState(r.state), coord.Level(r.level)
	if copy(c.Fingerprint[:], r.fingerprint) != len(c.Fingerprint) || copy(c.Attempt[:], r.attempt) != len(c.Attempt) ||
		c.State < coord.RecordReserved || c.State > coord.RecordDone || c.Level > coord.All {
		return c, fmt.Errorf("%w: idempotency record in state %d at level %d", coord.ErrCorrupt, r.state, r.level)
	}
	if c.State != coord.RecordReserved {
		err = idempotency.DecodeAssigned(&c, r.assigned)
	}
	return c, err
}

// versionID encodes the identity of a version: the timestamp and the writer.
func versionID(h *coord.Head) []byte {
	b := binary.BigEndian.AppendUint64(nil, uint64(h.Timestamp))
	b = binary.BigEndian.AppendUint64(b, h.Writer.Incarnation)
	return append(b, h.Writer.ID...)
}

// Reserve implements coord.Idempotency. The statement locks even an unchanged record, so that the record still
// exists for the following read.
func (c *Idempotency) Reserve(
	ctx context.Context, key coord.IdempotentRequest, fp coord.Fingerprint,
	attempt coord.AttemptID, lease time.Duration,
) (coord.IdempotencyRecord, error) {
	const reserve = `INSERT INTO idempotency_records AS record (id, state, level, fingerprint, attempt, ends)
		VALUES ($1, 1, 0, $2, $3, clock_timestamp() + $4::interval)
		ON CONFLICT (id) DO UPDATE SET state = 1, level = 0, fingerprint = excluded.fingerprint,
		attempt = excluded.attempt,
		version = NULL, assigned = NULL, ends = clock_timestamp() + $4::interval
		WHERE record.ends <= clock_timestamp() RETURNING ` + recordColumns
	const read = "SELECT " + recordColumns + " FROM idempotency_records WHERE id = $1"
	return c.changeOrRead(ctx, "reserve", &key, reserve, read, fp[:], attempt[:], lease)
}

// AssignVersion implements coord.Idempotency.
func (c *Idempotency) AssignVersion(
	ctx context.Context, key coord.IdempotentRequest, _ coord.Fingerprint,
	attempt coord.AttemptID, version coord.Head, response []byte,
) (coord.IdempotencyRecord, error) {
	assigned, err := idempotency.EncodeAssigned(&version, response)
	if err != nil {
		return coord.IdempotencyRecord{}, err
	}
	const assign = `UPDATE idempotency_records SET state = 2, version = $3, assigned = $4, ends = clock_timestamp() + $5::interval
		WHERE id = $1 AND attempt = $2 AND state = 1 AND ends > clock_timestamp() RETURNING ` + recordColumns
	const read = "SELECT " + recordColumns + " FROM idempotency_records WHERE id = $1 AND ends > clock_timestamp()"
	return c.changeOrRead(ctx, "assign version in", &key, assign, read,
		attempt[:], versionID(&version), assigned, c.ttl)
}

// Complete implements coord.Idempotency.
func (c *Idempotency) Complete(
	ctx context.Context, key coord.IdempotentRequest, version coord.Head, level coord.Level,
) error {
	if err := idempotency.CheckLevel(level); err != nil {
		return err
	}
	return c.change(ctx, "complete", &key, `UPDATE idempotency_records SET state = 3, level = $3
		WHERE id = $1 AND version = $2 AND state >= 2 AND level < $3 AND ends > clock_timestamp()`,
		versionID(&version), int16(level))
}

// Release implements coord.Idempotency.
func (c *Idempotency) Release(ctx context.Context, key coord.IdempotentRequest, attempt coord.AttemptID) error {
	return c.change(ctx, "release", &key,
		"DELETE FROM idempotency_records WHERE id = $1 AND attempt = $2 AND state = 1", attempt[:])
}

// Retract implements coord.Idempotency.
func (c *Idempotency) Retract(
	ctx context.Context, key coord.IdempotentRequest, attempt coord.AttemptID, version coord.Head,
) error {
	return c.change(ctx, "retract", &key,
		"DELETE FROM idempotency_records WHERE id = $1 AND attempt = $2 AND version = $3 AND state = 2",
		attempt[:], versionID(&version))
}

// change runs a statement whose first parameter is the record's id.
func (c *Idempotency) change(
	ctx context.Context, what string, key *coord.IdempotentRequest, statement string, args ...any,
) error {
	id := idempotency.Hash(key)
	return failure(ctx, what, c.group.do(ctx, id[:], func(b *pgx.Batch) {
		b.Queue(statement, append([]any{id[:]}, args...)...)
	}))
}

// changeOrRead runs a statement that returns the changed record, as is usual for a request's first attempt. If the
// statement changes nothing, changeOrRead repeats the statement in one transaction with the query in the argument read.
func (c *Idempotency) changeOrRead(
	ctx context.Context, what string, key *coord.IdempotentRequest, statement, read string, args ...any,
) (coord.IdempotencyRecord, error) {
	id := idempotency.Hash(key)
	args = append([]any{id[:]}, args...)
	var row recordRow
	err := c.group.do(ctx, id[:], func(b *pgx.Batch) { b.Queue(statement, args...).QueryRow(row.scan) })
	if err == nil && !row.found {
		err = c.group.do(ctx, id[:], func(b *pgx.Batch) {
			b.Queue(statement, args...)
			b.Queue(read, id[:]).QueryRow(row.scan)
		})
	}
	if err != nil {
		return coord.IdempotencyRecord{}, failure(ctx, what, err)
	}
	record, err := row.record()
	return record, failure(ctx, what, err)
}

func failure(ctx context.Context, what string, err error) error {
	if err == nil {
		return nil
	}
	return sqlstore.Unavailable(ctx, coord.ErrIdempotencyUnavailable, what+" idempotency record", err)
}

// Ping implements coord.Idempotency.
func (c *Idempotency) Ping(ctx context.Context) error {
	err := c.db.Read(ctx, func(tx sqlstore.Tx) error { return tx.Exec("SELECT FROM idempotency_records LIMIT 1") })
	if err != nil {
		return sqlstore.Unavailable(ctx, coord.ErrIdempotencyUnavailable, "ping", err)
	}
	return nil
}

// PoolStats describes the pool of connections, which may be shared with a Store.
func (c *Idempotency) PoolStats() coord.PoolStats { return c.db.stats() }

// cleanUp removes expired records until ctx ends. Concurrent coordinators skip each other's rows.
func (c *Idempotency) cleanUp(ctx context.Context) {
	for backoff.Sleep(ctx, cleanupInterval/2+rand.N(cleanupInterval)) {
		for more := true; more; {
			removed, err := c.cleanUpBatch(ctx)
			if err != nil && ctx.Err() == nil {
				c.warn(fmt.Sprintf("remove expired idempotency records: %v", err))
			}
			more = removed == cleanupBatch
		}
	}
}

// deleteExpired removes at most $1 expired records. The statement uses now(), because the volatile
// clock_timestamp() cannot be an index condition. The array keeps a generic plan from joining the whole table.
const deleteExpired = `DELETE FROM idempotency_records WHERE id = ANY (ARRAY(
	SELECT id FROM idempotency_records WHERE ends <= now() ORDER BY ends LIMIT $1 FOR UPDATE SKIP LOCKED))`

func (c *Idempotency) cleanUpBatch(ctx context.Context) (removed int, err error) {
	err = c.db.retrying(ctx, func(ctx context.Context) error {
		gone, err := c.db.pool.Exec(ctx, deleteExpired, cleanupBatch)
		removed = int(gone.RowsAffected())
		return err
	})
	return removed, err
}

// Close implements coord.Idempotency. Further calls do nothing.
func (c *Idempotency) Close() error {
	c.stop()
	c.cleanup.Wait()
	if c.own {
		c.db.close()
	}
	return nil
}
