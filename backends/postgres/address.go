package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/pairdb/coordinator/backends/internal/sqlstore"
	"github.com/pairdb/coordinator/backends/secret"
	"github.com/pairdb/coordinator/coord"
)

// errAddress quotes nothing of the URL, because any part of a malformed URL may be the password.
var errAddress = errors.New("the url is not a Postgres url: want postgres://USER:PASSWORD@HOST:PORT/DATABASE," +
	" with the characters / ? # @ % and space in a password percent-encoded")

// parseAddress parses a connection URL. The error never contains the password.
func parseAddress(address string) (*pgxpool.Config, error) {
	if _, rest, isURL := strings.Cut(address, "://"); isURL {
		authority := rest
		end := strings.IndexAny(rest, "/?#")
		if end >= 0 {
			authority = rest[:end]
		}
		if strings.Count(authority, "@") > 1 || strings.Contains(rest[len(authority):], "@") {
			// The password has a character that is not percent-encoded. The driver would parse a part of the
			// password as another part of the URL, which may appear in errors.
			return nil, errAddress
		}
	}
	config, err := pgxpool.ParseConfig(address)
	if err != nil {
		return nil, cmp.Or(checkFiles(Parameters(address)), errAddress)
	}
	// In these two modes, the driver guesses the types of parameters instead of asking the server. The mode that
	// replaces them also works without named prepared statements.
	mode := &config.ConnConfig.DefaultQueryExecMode
	if *mode == pgx.QueryExecModeExec || *mode == pgx.QueryExecModeSimpleProtocol {
		*mode = pgx.QueryExecModeCacheDescribe
	}
	if err := keepCertificate(config.ConnConfig); err != nil {
		return nil, err
	}
	return config, nil
}

// settings are the properties of a connection, except for the address.
type settings struct {
	connect   time.Duration
	statement time.Duration
	lock      time.Duration
	idle      time.Duration // idle is how long a connection may be idle inside a transaction.

	password     secret.Value
	passwordFile string
	lastValid    *atomic.Pointer[pgconn.Config] // lastValid is the address with the last files that were valid.

	later []sqlstore.Migration // later has additional schema migrations, for tests.
}

// apply adds the application name and the timeouts to config. Behind a connection pooler (pooled), apply omits the
// server's timeouts and named prepared statements, because the pooler may switch server connections at any commit.
func (s settings) apply(config *pgx.ConnConfig, pooled bool) {
	config.ConnectTimeout = s.connect
	if config.ValidateConnect == nil {
		// Connections to a read-only server are rejected, because after a failover the address may lead to a standby.
		config.ValidateConnect = pgconn.ValidateConnectTargetSessionAttrsReadWrite
	}
	set := func(name, value string) {
		if _, given := config.RuntimeParams[name]; !given {
			config.RuntimeParams[name] = value
		}
	}
	set("application_name", "pairdb-coordinator")
	if pooled {
		config.DefaultQueryExecMode = pgx.QueryExecModeCacheDescribe
		return
	}
	set("statement_timeout", milliseconds(s.statement))
	set("lock_timeout", milliseconds(s.lock))
	set("idle_in_transaction_session_timeout", milliseconds(s.idle))
	config.RuntimeParams["default_transaction_isolation"] = "read committed"
}

// transaction returns the options of a transaction. Behind a pooler, every transaction must set the timeouts.
func (s settings) transaction(pooled bool) pgx.TxOptions {
	if !pooled {
		return pgx.TxOptions{IsoLevel: pgx.ReadCommitted}
	}
	return pgx.TxOptions{BeginQuery: fmt.Sprintf(
		"begin isolation level read committed; set local statement_timeout = %s; set local lock_timeout = %s",
		milliseconds(s.statement), milliseconds(s.lock))}
}

// milliseconds rounds up, because the server takes 0 as no limit.
func milliseconds(d time.Duration) string {
	return strconv.FormatInt((d + time.Millisecond - 1).Milliseconds(), 10)
}

// minVersion is the oldest supported version of Postgres.
const minVersion = 140000

// inspect reports whether a connection leads through a pooler, or fails with errUnsuitable for a misconfigured server.
func inspect(ctx context.Context, conn *pgx.Conn) (pooled bool, err error) {
	var process, version uint32
	var encoding, durable, isolation, schema string
	err = conn.QueryRow(ctx, `SELECT pg_backend_pid()::bigint,
		current_setting('server_version_num')::integer, current_setting('server_encoding'),
		current_setting('synchronous_commit'), current_setting('default_transaction_isolation'),
		coalesce(current_schema(), '')`,
		pgx.QueryExecModeExec).
		Scan(&process, &version, &encoding, &durable, &isolation, &schema)
	switch {
	case err != nil:
		return false, fmt.Errorf("inspect the server: %w", err)
	case version < minVersion:
		return false, fmt.Errorf("%w: the server is Postgres %d, want %d or later",
			errUnsuitable, version/10000, minVersion/10000)
	case encoding != "UTF8":
		return false, fmt.Errorf("%w: the database's encoding is %s, want UTF8", errUnsuitable, encoding)
	case durable == "off":
		return false,
			fmt.Errorf("%w: synchronous_commit is off, so a crash of the server would lose acknowledged changes;"+
				" set it on for this user: ALTER ROLE ... SET synchronous_commit = on", errUnsuitable)
	case isolation != "read committed":
		return false, fmt.Errorf("%w: default_transaction_isolation is %s, want read committed for this user",
			errUnsuitable, isolation)
	case schema == "":
		return false, fmt.Errorf("%w: no schema of search_path exists in which tables could be created", errUnsuitable)
	}
	// A pooler reports a made-up process id at connection time, so matching ids prove a direct connection.
	return conn.PgConn().PID() != process, nil
}

// errUnsuitable means that the server responds, but cannot be used as configured.
var errUnsuitable = fmt.Errorf("unsuitable Postgres%.0w", coord.ErrUnusable)

// isPoolerRejection reports whether a pooler rejected an unknown connection setting.
func isPoolerRejection(err error) bool {
	var e *pgconn.PgError
	return errors.As(err, &e) && e.Code == codeProtocolViolation && strings.Contains(e.Message, "startup parameter")
}

// dial connects to a server, directly or through a pooler, and inspects the server.
func (s settings) dial(ctx context.Context, config *pgx.ConnConfig) (conn *pgx.Conn, pooled bool, err error) {
	conn, pooled, err = s.dialAs(ctx, config, false)
	if err == nil && pooled {
		// The connection leads through a pooler, but was set up as a direct one, whose named prepared statements would
		// reach the pooler's next client. So dial connects again, with the settings for a pooler.
		hangUp(conn)
	} else if !isPoolerRejection(err) {
		return conn, false, err
	}
	return s.dialAs(ctx, config, true)
}

func (s settings) dialAs(
	ctx context.Context, config *pgx.ConnConfig, pooled bool,
) (conn *pgx.Conn, found bool, err error) {
	config = config.Copy()
	if err := s.renewCredentials(config); err != nil {
		return nil, false, err
	}
	s.apply(config, pooled)
	if conn, err = pgx.ConnectConfig(ctx, config); err != nil {
		return nil, false, err
	}
	ctx, cancel := context.WithTimeout(ctx, s.connect)
	defer cancel()
	if found, err = inspect(ctx, conn); err != nil {
		hangUp(conn)
		return nil, false, err
	}
	return conn, found, nil
}

// hangUp closes a connection, and waits for the server no longer than a second.
func hangUp(conn *pgx.Conn) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_ = conn.Close(ctx) // The connection is closed even after an error.
}

// Place returns the first server and the database of the URL as HOST:PORT/DATABASE, or "" if the URL is invalid.
func (o *Options) Place() string {
	config, err := parseAddress(o.URL)
	if err != nil {
		return ""
	}
	c := config.ConnConfig
	return net.JoinHostPort(c.Host, strconv.Itoa(int(c.Port))) + "/" + c.Database
}
