// Package postgres keeps what coordinators share in a Postgres database: metadata
// (Store), and idempotency records (Idempotency).
//
// A Store has a pool of connections for queries, and one more connection, called the session. Advisory locks of the
// session hold node ids, and the session listens for changes. The session must lead to the server, or to a pooler in
// session mode: a pooler in transaction mode takes locks and LISTEN away at the end of each transaction, so Open
// rejects such a pooler for the session. With an Options.SessionURL, Options.URL may lead through a pooler in any
// mode except PgBouncer's statement mode.
//
// Each coordinator uses up to Options.MaxConnections + 1 of the server's max_connections.
package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/pairdb/coordinator/backends/internal/sqlstore"
	"github.com/pairdb/coordinator/coord"
)

// Options configure the connections to the database. Zero values take the defaults.
type Options struct {
	// URL is the address for queries: postgres://USER:PASSWORD@HOST:PORT/DATABASE. Of several servers, given as
	// HOST:PORT,HOST:PORT, the server that accepts writes is used. Errors never contain the URL.
	// Tables are created in the first schema of the search_path.
	URL string
	// SessionURL leads to the same database, directly or through a pooler in session mode. The default is URL.
	// A SessionURL without a password gets the password of URL, if both name the same user.
	SessionURL string
	// PasswordFile names a file that is read for each new connection, and replaces the password of URL.
	PasswordFile string

	MaxConnections  int           // MaxConnections bounds the pool. The default is 10.
	MinConnections  int           // MinConnections is how many connections the pool keeps open, even if idle.
	ConnMaxLifetime time.Duration // ConnMaxLifetime is the age at which the pool replaces a connection.

	ConnectTimeout time.Duration // The default is 5 seconds.
	// StatementTimeout (default 10 seconds) is the server's limit for each statement, and LockTimeout (default 5
	// seconds) for each wait for a lock. A call fails after ConnectTimeout plus StatementTimeout at the latest.
	StatementTimeout time.Duration
	LockTimeout      time.Duration
	ApplicationName  string // The default is pairdb-coordinator.

	// With a positive OpenWait, opening waits only that long for the server, and succeeds even if the server is
	// unavailable. The store then connects in the background, and calls fail as in any other outage.
	OpenWait time.Duration
	// A non-nil Refused receives what would be a permanent error of the first connection, such as a wrong password.
	// Opening then succeeds, and the store connects in the background.
	Refused func(error)

	later []sqlstore.Migration // later has additional schema migrations, for tests.
}

// DefaultConnMaxLifetime is the default of Options.ConnMaxLifetime.
const DefaultConnMaxLifetime = 30 * time.Minute

// complete fills in defaults and reports all invalid options.
func (o *Options) complete() error {
	o.MaxConnections = cmp.Or(o.MaxConnections, 10)
	o.ConnMaxLifetime = cmp.Or(o.ConnMaxLifetime, DefaultConnMaxLifetime)
	o.ConnectTimeout = cmp.Or(o.ConnectTimeout, 5*time.Second)
	o.StatementTimeout = cmp.Or(o.StatementTimeout, 10*time.Second)
	o.LockTimeout = cmp.Or(o.LockTimeout, 5*time.Second)
	o.ApplicationName = cmp.Or(o.ApplicationName, "pairdb-coordinator")
	var faults []error
	if o.URL == "" {
		faults = append(faults, errors.New("no url"))
	}
	if o.MaxConnections < 1 || o.MaxConnections > math.MaxInt32 {
		faults = append(faults, fmt.Errorf("maximum of %d connections, want 1 or more", o.MaxConnections))
	}
	if o.MinConnections < 0 || o.MinConnections > o.MaxConnections {
		faults = append(faults, fmt.Errorf("minimum of %d connections, want 0 to the maximum of %d", o.MinConnections, o.MaxConnections))
	}
	for name, d := range map[string]time.Duration{
		"lifetime of connections": o.ConnMaxLifetime, "connect timeout": o.ConnectTimeout,
		"statement timeout": o.StatementTimeout, "lock timeout": o.LockTimeout,
	} {
		if d < 0 {
			faults = append(faults, fmt.Errorf("%s %v is negative", name, d))
		}
	}
	return errors.Join(faults...)
}

func (o *Options) settings() settings {
	return settings{
		name: o.ApplicationName, connect: o.ConnectTimeout, statement: o.StatementTimeout,
		lock: o.LockTimeout, idle: o.ConnectTimeout + o.StatementTimeout, later: o.later, passwordFile: o.PasswordFile,
	}
}

// Store keeps metadata in Postgres. A Store reconnects automatically and is safe for concurrent use.
type Store struct {
	*sqlstore.Store
	db      *database
	session *session
}

var (
	_ coord.Metadata     = (*Store)(nil)
	_ coord.BacklogStore = (*Store)(nil)
	_ coord.Watcher      = (*Store)(nil)
)

// Open connects to the database and creates or migrates the tables. Coordinators that open the database at the same
// time wait for each other until ctx ends. The error wraps coord.ErrMetadataUnavailable if another attempt may
// succeed. Wrong credentials, an unsuitable server and tables of a newer release are permanent errors,
// unless Options.Refused is set.
func Open(ctx context.Context, opts Options) (*Store, error) {
	const doing = "open metadata in Postgres"
	if err := opts.complete(); err != nil {
		return nil, fmt.Errorf("%s: %w", doing, err)
	}
	config, err := parseAddress(opts.URL)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", doing, err)
	}
	sessionConfig := config
	if opts.SessionURL != "" {
		if sessionConfig, err = parseAddress(opts.SessionURL); err != nil {
			return nil, fmt.Errorf("%s: session url: %w", doing, err)
		}
		if c := sessionConfig.ConnConfig; c.Password == "" && c.User == config.ConnConfig.User {
			c.Password = config.ConnConfig.Password
		}
	}
	db, err := openPool(config, &opts)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", doing, err)
	}
	session := newSession(sessionConfig.ConnConfig, db)
	if c := sessionConfig.ConnConfig; c.User != config.ConnConfig.User || c.Password != config.ConnConfig.Password {
		session.settings.passwordFile = "" // The session has credentials of its own.
	}
	if opts.SessionURL != "" {
		session.poolConfig = config.ConnConfig
	}
	var conn *pgx.Conn
	err = opts.firstAttempt(ctx, doing, coord.ErrMetadataUnavailable, func(ctx context.Context) (err error) {
		conn, err = session.connect(ctx, server{})
		return err
	})
	if err != nil {
		db.pool.Close()
		return nil, err
	}
	session.start(conn)
	return &Store{
		Store: sqlstore.New(db, sqlstore.Dialect{
			Schema:    db.settings.schema(),
			Now:       "floor(extract(epoch FROM clock_timestamp()) * 1000000)::bigint * 1000",
			Greater:   "greatest",
			ForShare:  " FOR SHARE",
			ForUpdate: " FOR UPDATE",
			LockHints: func() string {
				return fmt.Sprintf("SELECT pg_advisory_xact_lock(%d)", lockKey("hints", db.target.Load().store, ""))
			},
			Rejected: isLasting,
		}),
		db: db, session: session,
	}, nil
}

// firstAttempt calls connect once, and returns the error with which opening fails, if any. A wrong configuration
// is a permanent error. A temporary error wraps the argument unavailable, or is ignored under Options.OpenWait.
func (o *Options) firstAttempt(ctx context.Context, doing string, unavailable error, connect func(context.Context) error) error {
	attempt, cancel := ctx, func() {}
	if o.OpenWait > 0 {
		attempt, cancel = context.WithTimeout(ctx, o.OpenWait)
	}
	defer cancel()
	switch err := connect(attempt); {
	case isRefusal(err) && o.Refused != nil:
		o.Refused(fmt.Errorf("%s: %w", doing, err))
	case isRefusal(err):
		return fmt.Errorf("%s: %w", doing, err)
	case err != nil && (o.OpenWait <= 0 || ctx.Err() != nil):
		return sqlstore.Unavailable(ctx, unavailable, doing, err)
	}
	return nil
}

// probe reports whether the pool's address leads through a pooler. The call fails unless the database there has the
// identifying name in the argument store.
func probe(ctx context.Context, config *pgx.ConnConfig, s settings, store string) (pooled bool, err error) {
	conn, found, err := s.dial(ctx, config)
	if err != nil {
		return false, err
	}
	defer hangUp(conn)
	var name string
	err = conn.QueryRow(ctx, selectStore, pgx.QueryExecModeExec).Scan(&name)
	if err != nil && !isRejected(err) {
		return false, err
	}
	if name != store {
		return false, fmt.Errorf("%w: url and session_url lead to different databases or schemas", errors.Join(errUnsuitable, err))
	}
	return !found.direct, nil
}

// PoolStats describes the pool of connections for queries, without the connection for locks and notifications.
func (s *Store) PoolStats() coord.PoolStats { return s.db.stats() }

// Close rejects new calls, waits up to 2 s for the calls in flight, and releases all node ids that are still held.
// An Idempotency that shares the pool must be closed first.
func (s *Store) Close() error {
	s.session.close()
	s.db.close()
	return nil
}
