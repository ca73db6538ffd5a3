// Package postgres keeps the metadata that coordinators share in a Postgres database.
//
// No state outlasts a transaction on the server, so the URL may lead through a connection pooler in session or
// transaction mode. Each coordinator uses up to Options.MaxConnections + 1 of the server's max_connections.
package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pairdb/coordinator/backends/internal/sqlstore"
	"github.com/pairdb/coordinator/backends/secret"
	"github.com/pairdb/coordinator/coord"
)

// Options configure the connections to the database. Zero values take the defaults.
type Options struct {
	// URL has the form postgres://USER:PASSWORD@HOST:PORT/DATABASE. Of several servers, given as
	// HOST:PORT,HOST:PORT, the server that accepts writes is used. Errors never contain the URL.
	// Tables are created in the first schema of the search_path.
	URL string
	// Address is the HOST:PORT on which this process listens, or empty (see Store.AcquireIdentity).
	Address string
	// Password, unless empty, replaces the password of URL.
	Password secret.Value
	// PasswordFile names a file that is read for each new connection, and replaces both.
	PasswordFile string

	MaxConnections  int           // MaxConnections bounds the pool. The default is 10.
	MinConnections  int           // MinConnections is how many connections the pool keeps open, even if idle.
	ConnMaxLifetime time.Duration // ConnMaxLifetime is the age at which the pool replaces a connection.

	ConnectTimeout time.Duration // The default is 5 seconds.
	// StatementTimeout (default 10 seconds) is the server's limit for each statement, and LockTimeout (default 5
	// seconds) for each wait for a lock. A call fails after ConnectTimeout plus StatementTimeout at the latest.
	StatementTimeout time.Duration
	LockTimeout      time.Duration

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
	var faults []error
	if o.URL == "" {
		faults = append(faults, errors.New("no url"))
	}
	if o.MaxConnections < 1 || o.MaxConnections > math.MaxInt32 {
		faults = append(faults, fmt.Errorf("maximum of %d connections, want 1 or more", o.MaxConnections))
	}
	if o.MinConnections < 0 || o.MinConnections > o.MaxConnections {
		faults = append(faults, fmt.Errorf("minimum of %d connections, want 0 to the maximum of %d",
			o.MinConnections, o.MaxConnections))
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
		connect: o.ConnectTimeout, statement: o.StatementTimeout,
		lock: o.LockTimeout, idle: o.ConnectTimeout + o.StatementTimeout, later: o.later,
		password: o.Password, passwordFile: o.PasswordFile, lastValid: new(atomic.Pointer[pgconn.Config]),
	}
}

// Store keeps metadata in Postgres. A Store reconnects automatically and is safe for concurrent use.
type Store struct {
	*sqlstore.Store
	*identities
	db *database
}

const nowNanoseconds = "floor(extract(epoch FROM clock_timestamp()) * 1000000)::bigint * 1000"

// Open connects to the database and creates or migrates the tables. Coordinators that open the database at the same
// time wait for each other until ctx ends. The error wraps coord.ErrMetadataUnavailable if another attempt may
// succeed. Wrong credentials, an unsuitable server and tables of a newer release are permanent errors,
// unless Options.Refused is set.
func Open(ctx context.Context, opts Options) (*Store, error) {
	db, err := openDatabase(ctx, &opts)
	if err != nil {
		return nil, err
	}
	host, _ := os.Hostname() // Without a name, the address alone tells processes apart.
	return &Store{
		Store: sqlstore.New(db, sqlstore.Dialect{
			Schema:    db.settings.schema(),
			Now:       nowNanoseconds,
			Greater:   "greatest",
			ForShare:  " FOR SHARE",
			ForUpdate: " FOR UPDATE",
			LockHints: func() string {
				return fmt.Sprintf("SELECT pg_advisory_xact_lock(%d)", lockKey("hints", db.target.Load().store))
			},
			Rejected: isLasting,
		}),
		identities: &identities{db: db, host: host, address: opts.Address},
		db:         db,
	}, nil
}

// PoolStats describes the pool of connections.
func (s *Store) PoolStats() coord.PoolStats { return s.db.stats() }

// Close rejects new calls, and waits up to 2 s for the calls in flight. Leases of node ids are no longer renewed.
func (s *Store) Close() error {
	s.db.close()
	return nil
}
