package postgres

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
)

const (
	// keepalive is how often an idle connection is checked.
	keepalive = 5 * time.Second
	// sessionTimeout bounds each request and check on the connection that holds the advisory locks.
	sessionTimeout = 5 * time.Second
	// adoptTimeout bounds the creation of tables, including the wait for other coordinators that create them.
	adoptTimeout = time.Minute
	// reconnectMin and reconnectMax bound the backoff between attempts to reconnect.
	reconnectMin = 25 * time.Millisecond
	reconnectMax = time.Second
	// maxRequests bounds the requests that wait for the connection.
	maxRequests = 256
)

// session is one connection to the server, which holds the locks of node ids and listens for changes.
// One goroutine owns the connection: the goroutine waits for notifications, runs requests in between, and reconnects.
type session struct {
	config   *pgx.ConnConfig
	settings settings
	store    string // store is the name in the table pairdb_schema, which tells this database from others.
	found    server // found describes the Postgres server at the other end of the current connection.
	db       *database
	// poolConfig is the address of db's pool, or nil if the pool has the session's address.
	poolConfig *pgx.ConnConfig

	requests chan *request
	held     map[string]*holding // held has the node ids that this process holds. Only the goroutine that owns the connection uses held.

	ctx  context.Context
	stop context.CancelFunc
	done chan struct{}

	mu       sync.Mutex
	wake     context.CancelFunc // wake ends the wait for a notification.
	watchers map[*watcher]struct{}
}

var errSessionClosed = errors.New("the store is closed")

// errDisconnected means that the connection for advisory locks and notifications is down at the moment.
var errDisconnected = errors.New("not connected")

// request is work for the connection that holds the advisory locks.
type request struct {
	// The connection's goroutine calls the function run. While disconnected, the goroutine calls down instead, if not nil.
	run  func(ctx context.Context, conn *pgx.Conn) error
	down func()
	// undo, if not nil, reverts the function run if run has succeeded but the caller has given up.
	undo func(ctx context.Context, conn *pgx.Conn)

	ctx  context.Context // ctx is the caller's context.
	done chan error      // done is unbuffered, so that a result is either received or undone.
}

// respond passes a result to the caller, and reports false if the caller has given up.
func (r *request) respond(err error) bool {
	select {
	case r.done <- err:
		return true
	case <-r.ctx.Done():
		return false
	}
}

// reject fails a request for which there is no connection.
func (r *request) reject(err error) {
	if r.down != nil {
		r.down()
	}
	r.respond(fmt.Errorf("%w: %w", errDisconnected, err))
}

// newSession returns a session without a connection.
func newSession(config *pgx.ConnConfig, db *database) *session {
	s := &session{
		config: config, settings: db.settings, db: db,
		requests: make(chan *request, maxRequests),
		held:     make(map[string]*holding),
		done:     make(chan struct{}),
		watchers: make(map[*watcher]struct{}),
	}
	s.settings.session = true
	return s
}

// channel returns the channel on which the triggers of a schema announce changes.
func channel(namespace uint32) string { return "pairdb_" + strconv.FormatUint(uint64(namespace), 10) }

// lockKey returns the number of an advisory lock. All schemas of a database share the
// numbers, so scope identifies the schema or the store.
func lockKey(kind, scope, name string) int64 {
	sum := sha256.Sum256(fmt.Appendf(nil, "pairdb %s %s %s", kind, scope, name))
	return int64(binary.BigEndian.Uint64(sum[:]))
}

// start hands conn to the session's goroutine, which first connects if conn is nil.
func (s *session) start(conn *pgx.Conn) {
	s.ctx, s.stop = context.WithCancel(context.Background())
	go s.run(conn)
}

// close closes the connection that holds the advisory locks, and so releases this process's node ids.
func (s *session) close() {
	s.stop()
	<-s.done
}

func (s *session) run(conn *pgx.Conn) {
	defer close(s.done)
	if conn == nil {
		conn = s.reconnect()
	}
	for conn != nil {
		s.serve(conn)
		hangUp(conn)
		for _, h := range s.held {
			h.locked = false
		}
		if s.ctx.Err() == nil {
			s.db.pool.Reset()
			conn = s.reconnect()
		} else {
			conn = nil
		}
	}
	s.loseAll()
}

// loseAll tells the holders of all node ids that the ids are lost.
func (s *session) loseAll() {
	for id, h := range s.held {
		close(h.lost)
		delete(s.held, id)
	}
}

// serve listens and runs requests until the connection breaks or the session ends.
func (s *session) serve(conn *pgx.Conn) {
	for s.ctx.Err() == nil && !conn.IsClosed() {
		ctx, wake := context.WithTimeout(s.ctx, keepalive)
		s.mu.Lock()
		s.wake = wake // A request that arrives from now on interrupts the wait for a notification.
		s.mu.Unlock()
		s.runRequests(conn)
		notification, err := conn.WaitForNotification(ctx)
		waited := ctx.Err()
		wake()
		switch {
		case notification != nil:
			s.announce(notification)
		case err != nil && waited == nil:
			return
		case errors.Is(waited, context.DeadlineExceeded):
			ctx, cancel := context.WithTimeout(s.ctx, sessionTimeout)
			err := s.found.wantProcess(ctx, conn, true)
			cancel()
			if err != nil || !s.sameStore(s.ctx, conn) {
				return
			}
		}
	}
}

// runRequests runs the waiting requests until the connection breaks.
func (s *session) runRequests(conn *pgx.Conn) {
	for !conn.IsClosed() {
		select {
		case r := <-s.requests:
			if r.ctx.Err() != nil {
				continue
			}
			ctx, cancel := context.WithTimeout(s.ctx, sessionTimeout)
			err := r.run(ctx, conn)
			if !r.respond(err) && err == nil && r.undo != nil {
				r.undo(ctx, conn)
			}
			cancel()
		default:
			return
		}
	}
}

// do runs a request on the session's connection, and waits until the request has finished or ctx ends.
func (s *session) do(ctx context.Context, r *request) error {
	r.ctx, r.done = ctx, make(chan error)
	if err := ctx.Err(); err != nil {
		return err
	}
	select {
	case s.requests <- r:
	case <-ctx.Done():
		return ctx.Err()
	case <-s.done:
		return errSessionClosed
	}
	s.mu.Lock()
	if s.wake != nil {
		s.wake()
	}
	s.mu.Unlock()
	select {
	case err := <-r.done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	case <-s.done:
		return errSessionClosed
	}
}

// reconnect retries until there is a connection, and returns nil if the session ends first. On success, the node
// ids are locked again, and the watchers are told that changes may have been missed.
func (s *session) reconnect() *pgx.Conn {
	former := s.found
	retry := backoff.Backoff{First: reconnectMin, Limit: reconnectMax}
	for {
		conn, err := s.connect(s.ctx, former)
		if err == nil {
			s.lost()
			return conn
		}
		if s.ctx.Err() != nil {
			return nil
		}
		again := time.NewTimer(retry.Next())
		for waiting := true; waiting; {
			select {
			case r := <-s.requests:
				r.reject(err)
			case <-again.C:
				waiting = false
			case <-s.ctx.Done():
				again.Stop()
				return nil
			}
		}
	}
}

// connect connects once and locks this process's node ids again. The argument former describes the previous server.
func (s *session) connect(ctx context.Context, former server) (_ *pgx.Conn, err error) {
	defer func() { s.db.notOpened(err) }()
	conn, found, err := s.settings.dialSession(ctx, s.config)
	if err != nil {
		return nil, err
	}
	if s.found = found; !s.sameStore(ctx, conn) {
		err = s.adopt(ctx, conn)
	}
	ctx, cancel := context.WithTimeout(ctx, sessionTimeout)
	defer cancel()
	if err == nil {
		_, err = conn.Exec(ctx, "LISTEN "+channel(found.namespace))
	}
	if err == nil && len(s.held) > 0 {
		err = s.takeBack(ctx, conn, former)
	}
	if err != nil {
		hangUp(conn)
		return nil, err
	}
	return conn, nil
}

const selectStore = "SELECT store FROM pairdb_schema"

// sameStore reports whether conn leads to the tables that the session has used so far.
func (s *session) sameStore(ctx context.Context, conn *pgx.Conn) bool {
	ctx, cancel := context.WithTimeout(ctx, sessionTimeout)
	defer cancel()
	var store string
	return s.store != "" && conn.QueryRow(ctx, selectStore).Scan(&store) == nil && store == s.store
}

// adopt creates or migrates the tables of a database that the session has not used yet, and lets the pool connect.
// Whether the cluster may use a replaced database is for the catalog to decide, not for this package.
func (s *session) adopt(ctx context.Context, conn *pgx.Conn) (err error) {
	ctx, cancel := context.WithTimeout(ctx, adoptTimeout)
	defer cancel()
	to := target{pooled: !s.found.direct}
	if err = s.settings.openSchema(ctx, conn); err == nil {
		err = conn.QueryRow(ctx, selectStore).Scan(&to.store)
	}
	if err == nil && s.poolConfig != nil {
		to.pooled, err = probe(ctx, s.poolConfig, s.db.settings, to.store)
	}
	if err != nil {
		return err
	}
	if to.store != s.store {
		s.loseAll() // The node ids were granted by the former database.
	}
	s.store = to.store
	s.db.target.Store(&to)
	return nil
}

// announce reports a notification to all watchers.
func (s *session) announce(n *pgconn.Notification) {
	var change coord.MetadataEvent
	if tenant, ok := strings.CutPrefix(n.Payload, "tenant:"); ok && tenant != "" {
		change.Tenant = tenant
	} else if n.Payload == "topology" {
		change.Topology = true
	} else {
		change.Lost = true // A later release may send unknown payloads, which count as missed changes.
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for w := range s.watchers {
		w.report(change)
	}
}

// lost tells all watchers that changes may have been missed.
func (s *session) lost() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for w := range s.watchers {
		w.report(coord.MetadataEvent{Lost: true})
	}
}
