package postgres

import (
	"context"
	"fmt"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
)

// IdentityLease is how long the node id of a dead process stays taken, by the database's clock.
const IdentityLease = 15 * time.Second

const (
	// renewalInterval is the pause between two renewals of a lease, and the time for its release.
	renewalInterval = 2 * time.Second
	// identityPoll is how often a coordinator retries a node id that another process holds.
	identityPoll = 100 * time.Millisecond
)

// identities grants node ids by leases (Gray and Cheriton, 1989). The table identities counts the incarnations of an
// id. The lease "node id/ID" has the holder "INCARNATION ADDRESS", and counts only for the newest incarnation.
type identities struct {
	db            *database
	host, address string
	// deposed is set once an id was lost.
	// Two machines with one name and address would otherwise depose each other forever.
	deposed atomic.Bool
}

// holder is the last process that has taken a node id.
type holder struct {
	NodeID        string
	Incarnation   uint64
	Process       int
	Host, Address string
	Since         time.Time
	Alive         bool
}

// AcquireIdentity implements coord.Metadata. A process with the host and the Options.Address of the holder is its
// successor, and need not wait for the end of the lease.
//
// An identity outlasts an outage, unless another process takes the id before the next renewal. Lost is closed then,
// and also if the database has been replaced or has gone back in time.
func (r *identities) AcquireIdentity(ctx context.Context, nodeID string) (coord.Identity, error) {
	var rival holder
	for {
		last, err := r.choose(ctx, nodeID)
		if err == nil && r.free(last) {
			var identity coord.Identity
			if identity, err = r.take(ctx, last); err == nil {
				return identity, nil
			}
		}
		switch {
		case err == nil:
			rival = last
			backoff.Sleep(ctx, identityPoll)
		case ctx.Err() != nil && rival.Alive:
			return coord.Identity{}, fmt.Errorf("%w: %q is held by process %d on %s since %s: %w", coord.ErrNodeIDTaken,
				nodeID, rival.Process, rival.Host, rival.Since.UTC().Format(time.RFC3339), ctx.Err())
		case !noRows(err):
			return coord.Identity{}, failed(ctx, fmt.Sprintf("acquire node id %q", nodeID), err)
		}
	}
}

func (r *identities) succeeds(h holder) bool {
	return r.address != "" && h.Address == r.address && h.Host == r.host && !r.deposed.Load()
}

func (r *identities) free(h holder) bool { return !h.Alive || r.succeeds(h) }

// choose returns the last holder of a node id. For coord.AutoNodeID, the id is that of this process's predecessor if
// the predecessor has not released it, and otherwise the lowest free one.
func (r *identities) choose(ctx context.Context, nodeID string) (holder, error) {
	const query = `SELECT node_id, incarnation, process, host, coalesce(split_part(holder, ' ', 2), ''),
			since, coalesce(l.ends > clock_timestamp(), false)
		FROM identities
		LEFT JOIN leases l ON name = 'node id/' || node_id AND holder LIKE incarnation || ' %'`
	var all []holder
	err := r.db.retrying(ctx, func(ctx context.Context) (err error) {
		rows, _ := r.db.pool.Query(ctx, query) // CollectRows returns the error.
		all, err = pgx.CollectRows(rows, pgx.RowToStructByPos[holder])
		return err
	})
	byID := map[string]holder{}
	for _, h := range all {
		byID[h.NodeID] = h
		if nodeID == coord.AutoNodeID && r.succeeds(h) && strings.HasPrefix(h.NodeID, coord.AutoNodeIDPrefix) {
			nodeID = h.NodeID
		}
	}
	for n := 1; nodeID == coord.AutoNodeID; n++ {
		if id := fmt.Sprint(coord.AutoNodeIDPrefix, n); r.free(byID[id]) {
			nodeID = id
		}
	}
	last := byID[nodeID]
	last.NodeID = nodeID
	return last, err
}

// take begins the incarnation after last, or fails with pgx.ErrNoRows if another process was faster.
func (r *identities) take(ctx context.Context, last holder) (coord.Identity, error) {
	const statement = `WITH taken AS (
			INSERT INTO identities AS known (node_id, incarnation, process, host, since)
			VALUES ($1, $2, $3, $4, clock_timestamp())
			ON CONFLICT (node_id) DO UPDATE SET incarnation = $2, process = $3, host = $4, since = excluded.since
			WHERE known.incarnation < $2 RETURNING node_id)
		INSERT INTO leases (name, holder, ends)
		SELECT 'node id/' || node_id, $5, clock_timestamp() + $6::interval FROM taken
		ON CONFLICT (name) DO UPDATE SET holder = excluded.holder, ends = excluded.ends RETURNING ends`

	// One statement raises the incarnation and takes the lease, so two processes never write as the same incarnation.
	ctx, cancel := context.WithTimeout(ctx, r.db.timeout)
	defer cancel()
	w := coord.Writer{ID: last.NodeID, Incarnation: last.Incarnation + 1}
	l := &identityLease{db: r.db, writer: w, holder: fmt.Sprint(w.Incarnation, " ", r.address)}
	row := r.db.pool.QueryRow(ctx, statement, w.ID, w.Incarnation, os.Getpid(), r.host, l.holder, IdentityLease)
	if err := row.Scan(&l.ends); err != nil {
		return coord.Identity{}, err
	}

	held, stop := context.WithCancel(r.db.life)
	lost := make(chan struct{})
	r.db.background.Go(func() {
		if !l.keep(held) {
			r.deposed.Store(true)
			close(lost)
		}
	})
	release := func() error {
		stop()
		l.release()
		return nil
	}
	return coord.Identity{Writer: w, Lost: lost, Release: sync.OnceValue(release)}, nil
}

// identityLease is the lease of one incarnation.
type identityLease struct {
	db     *database
	writer coord.Writer
	holder string
	ends   time.Time // ends is the result of the last renewal. A database with an earlier end has gone back in time.
}

// keep renews the lease until ctx ends, or returns false if the lease is lost.
func (l *identityLease) keep(ctx context.Context) bool {
	const statement = `UPDATE leases SET ends = clock_timestamp() + $5::interval FROM identities
		WHERE node_id = $1 AND incarnation = $2 AND name = 'node id/' || node_id AND holder = $3 AND ends >= $4
		RETURNING ends`
	for backoff.Sleep(ctx, renewalInterval) {
		err := l.db.retrying(ctx, func(ctx context.Context) error {
			row := l.db.pool.QueryRow(ctx, statement, l.writer.ID, l.writer.Incarnation,
				l.holder, l.ends, IdentityLease)
			return row.Scan(&l.ends)
		})
		if noRows(err) && ctx.Err() == nil {
			return false
		}
	}
	return true
}

// release ends the lease. Its row loses the address, so that the process has no successor.
func (l *identityLease) release() {
	const statement = `UPDATE leases SET ends = 'epoch', holder = split_part(holder, ' ', 1) || ' '
		WHERE name = 'node id/' || $1 AND holder = $2`
	ctx, cancel := context.WithTimeout(l.db.life, renewalInterval)
	defer cancel()
	_, _ = l.db.pool.Exec(ctx, statement, l.writer.ID, l.holder) // After a failure, the lease ends by itself.
}
