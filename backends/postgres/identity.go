package postgres

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/pairdb/coordinator/coord"
)

const (
	// identityPoll is how often a coordinator retries a node id that another process holds.
	identityPoll = 50 * time.Millisecond
	// terminateTimeout is how long the server may take to release the locks of a terminated connection.
	terminateTimeout = 2 * time.Second
)

// holding is a node id that this process holds by an advisory lock, or will lock again after reconnecting. Only the
// goroutine that owns the connection uses a holding, except for the channel lost.
type holding struct {
	nodeID      string
	key         int64
	incarnation uint64
	locked      bool // locked is set while the current connection has the advisory lock.
	lost        chan struct{}
}

// AcquireIdentity implements coord.Metadata. An advisory lock on a dedicated connection holds the node id, so the
// server releases the id when the process dies.
//
// The identity stays valid while the server is unreachable, because no other process can take the id then. The store
// locks the id again after reconnecting. Lost is closed if another process has taken the id in between, and when the
// store is closed. Two holders never issue the same version, because each holder gets a new incarnation number.
func (s *Store) AcquireIdentity(ctx context.Context, nodeID string) (coord.Identity, error) {
	doing := fmt.Sprintf("acquire node id %q", nodeID)
	if err := s.db.target.Load().err; err != nil {
		return coord.Identity{}, failed(ctx, doing, err)
	}
	again := time.NewTicker(identityPoll)
	defer again.Stop()
	for holder := ""; ; {
		h, by, err := s.session.acquire(ctx, nodeID)
		switch {
		case err != nil && ctx.Err() != nil && holder != "":
			return coord.Identity{}, errTaken(ctx, nodeID, holder)
		case err != nil:
			return coord.Identity{}, failed(ctx, doing, err)
		case h != nil:
			return coord.Identity{
				Writer:  coord.Writer{ID: h.nodeID, Incarnation: h.incarnation},
				Lost:    h.lost,
				Release: sync.OnceValue(func() error { return s.session.release(h) }),
			}, nil
		}
		holder = by
		select {
		case <-ctx.Done():
			return coord.Identity{}, errTaken(ctx, nodeID, holder)
		case <-again.C:
		}
	}
}

func errTaken(ctx context.Context, nodeID, holder string) error {
	return fmt.Errorf("%w: %q is held by %s: %w", coord.ErrNodeIDTaken, nodeID, holder, ctx.Err())
}

// acquire tries once to take a node id. If another process holds the id, acquire returns a description of that process.
func (s *session) acquire(ctx context.Context, nodeID string) (*holding, string, error) {
	// The goroutine that owns the connection uses the variables h and holder until s.do has returned nil.
	var h *holding
	var holder string
	abandoned := ctx.Err
	err := s.do(ctx, &request{
		run: func(ctx context.Context, conn *pgx.Conn) (err error) {
			if nodeID == coord.AutoNodeID {
				h, err = s.takeFree(ctx, conn, abandoned)
				return err
			}
			if h, err = s.take(ctx, conn, nodeID, abandoned); h == nil && err == nil {
				holder, err = describeHolder(ctx, conn, nodeID)
			}
			return err
		},
		undo: func(ctx context.Context, conn *pgx.Conn) {
			if h != nil {
				s.giveBack(ctx, conn, h)
			}
		},
	})
	if err != nil {
		return nil, "", err
	}
	return h, holder, nil
}

// takeFree takes the lowest free node id. Concurrent processes get different ids.
func (s *session) takeFree(ctx context.Context, conn *pgx.Conn, abandoned func() error) (*holding, error) {
	for n := 1; ; n++ {
		h, err := s.take(ctx, conn, fmt.Sprintf("coordinator-%d", n), abandoned)
		if h != nil || err != nil {
			return h, err
		}
	}
}

// take locks a node id and increments the id's incarnation number. The result is nil if the id is already held.
// The callback abandoned returns an error once the caller has given up.
func (s *session) take(ctx context.Context, conn *pgx.Conn, nodeID string, abandoned func() error) (*holding, error) {
	if s.held[nodeID] != nil {
		return nil, nil // This process already holds the node id, and Postgres would grant the same connection the lock again.
	}
	h := &holding{nodeID: nodeID, key: lockKey("node id", s.store, nodeID), lost: make(chan struct{})}
	if err := s.lock(ctx, conn, h); err != nil || !h.locked {
		return nil, err
	}
	if err := abandoned(); err != nil {
		// The caller has given up. Counting a new start under this node id would evict a process that is only reconnecting.
		s.giveBack(ctx, conn, h)
		return nil, err
	}
	host, err := os.Hostname()
	if err != nil {
		host = "unknown host"
	}
	err = conn.QueryRow(ctx, `INSERT INTO identities AS known (node_id, incarnation, process, host, since) VALUES ($1, 1, $2, $3, clock_timestamp())
		ON CONFLICT (node_id) DO UPDATE SET incarnation = known.incarnation + 1,
		process = excluded.process, host = excluded.host, since = excluded.since RETURNING incarnation`,
		nodeID, os.Getpid(), host).Scan(&h.incarnation)
	if err != nil {
		s.giveBack(ctx, conn, h)
		return nil, fmt.Errorf("increment the incarnation: %w", err)
	}
	s.held[nodeID] = h
	return h, nil
}

func (s *session) lock(ctx context.Context, conn *pgx.Conn, h *holding) error {
	if err := conn.QueryRow(ctx, "SELECT pg_try_advisory_lock($1)", h.key).Scan(&h.locked); err != nil {
		return fmt.Errorf("lock: %w", err)
	}
	return nil
}

// giveBack unlocks a node id. If unlocking fails, giveBack closes the connection, which unlocks all ids.
// The remaining ids are locked again after reconnecting.
func (s *session) giveBack(ctx context.Context, conn *pgx.Conn, h *holding) {
	if s.held[h.nodeID] == h {
		delete(s.held, h.nodeID)
	}
	if !h.locked {
		return
	}
	h.locked = false
	if _, err := conn.Exec(ctx, "SELECT pg_advisory_unlock($1)", h.key); err != nil {
		hangUp(conn)
	}
}

// release gives a node id back. Without a connection the id is unlocked already, and release only prevents
// the id from being locked again after reconnecting.
func (s *session) release(h *holding) error {
	ctx, cancel := context.WithTimeout(context.Background(), s.settings.connect+sessionTimeout)
	defer cancel()
	err := s.do(ctx, &request{
		run: func(ctx context.Context, conn *pgx.Conn) error {
			s.giveBack(ctx, conn, h)
			return nil
		},
		down: func() {
			if s.held[h.nodeID] == h {
				delete(s.held, h.nodeID)
			}
		},
	})
	if err != nil && !errors.Is(err, errDisconnected) && !errors.Is(err, errSessionClosed) {
		return fmt.Errorf("release node id %q: %w", h.nodeID, err)
	}
	return nil
}

func describeHolder(ctx context.Context, conn *pgx.Conn, nodeID string) (string, error) {
	var process int
	var host string
	var since time.Time
	err := conn.QueryRow(ctx, "SELECT process, host, since FROM identities WHERE node_id = $1", nodeID).Scan(&process, &host, &since)
	if noRows(err) {
		return "another process, which has not registered yet", nil
	}
	if err != nil {
		return "", fmt.Errorf("read the holder: %w", err)
	}
	return fmt.Sprintf("process %d on %s since %s", process, host, since.UTC().Format(time.RFC3339)), nil
}

// takeBack locks the node ids of the former connection again on a new connection. An id is lost if another process
// has taken the id in between, even temporarily.
func (s *session) takeBack(ctx context.Context, conn *pgx.Conn, former server) error {
	// The former connection's server process is terminated, because it may still hold the advisory locks after a
	// network failure. A process without those locks is spared, because a pooler may have given it to another client.
	var keys []int64
	for _, h := range s.held {
		keys = append(keys, h.key)
	}
	var terminated bool
	err := conn.QueryRow(ctx, `SELECT coalesce(bool_or(pg_terminate_backend(pid)), false)
		FROM pg_stat_activity WHERE pid = $1 AND backend_start = $2 AND pid <> pg_backend_pid() AND pid IN (
			SELECT pid FROM pg_locks WHERE locktype = 'advisory' AND (classid::bigint << 32 | objid::bigint) = ANY ($3))`,
		int64(former.process), former.started, keys).Scan(&terminated)
	if err != nil {
		return fmt.Errorf("terminate the former connection: %w", err)
	}
	until := time.Now()
	if terminated {
		until = until.Add(terminateTimeout)
	}
	for id, h := range s.held {
		for {
			if err := s.lock(ctx, conn, h); err != nil {
				return err
			}
			if h.locked || !time.Now().Before(until) {
				break
			}
			select {
			case <-time.After(identityPoll / 5):
			case <-ctx.Done():
				return fmt.Errorf("wait for the former connection to end: %w", ctx.Err())
			}
		}
		var incarnation uint64
		if h.locked {
			err := conn.QueryRow(ctx, "SELECT incarnation FROM identities WHERE node_id = $1", id).Scan(&incarnation)
			if err != nil && !noRows(err) {
				return fmt.Errorf("read the last holder of node id %q: %w", id, err)
			}
		}
		if incarnation != h.incarnation {
			s.giveBack(ctx, conn, h)
			close(h.lost)
		}
	}
	return nil
}
