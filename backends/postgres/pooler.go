package postgres

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
)

var errTransactionMode = fmt.Errorf("%w: the address leads to a connection pooler in transaction mode,"+
	" which takes away the locks that hold node ids, and the notifications of changes."+
	" Set session_url to the server's own address or to a pooler in session mode, and keep this pooler as url", errUnsuitable)

const (
	// modeChecks is how often each of two connections asks for the server process, to find out a pooler's mode.
	modeChecks = 8
	// spareWait is how long a pooler gets to find a server process for a second connection.
	spareWait = time.Second
)

// dialSession is like dial, but fails with errTransactionMode unless the connection keeps one server process.
func (s settings) dialSession(ctx context.Context, config *pgx.ConnConfig) (*pgx.Conn, server, error) {
	conn, found, err := s.dial(ctx, config)
	if err != nil || found.direct {
		return conn, found, err
	}
	if err := s.wantSessionMode(ctx, conn, found); err != nil {
		hangUp(conn)
		return nil, server{}, err
	}
	return conn, found, nil
}

// wantSessionMode infers the mode of a pooler, because poolers do not tell ordinary users. In transaction mode,
// a pooler either moves conn to another server process, or lends the process of the idle conn to a second client.
func (s settings) wantSessionMode(ctx context.Context, conn *pgx.Conn, found server) error {
	ctx, cancel := context.WithTimeout(ctx, s.connect+spareWait)
	defer cancel()
	brief, cancelBrief := context.WithTimeout(ctx, spareWait)
	defer cancelBrief()
	second, err := pgx.ConnectConfig(brief, conn.Config())
	if err == nil {
		defer hangUp(second)
	}
	for i := 0; i < modeChecks && err == nil; i++ {
		err = found.wantProcess(brief, second, false)
	}
	if errors.Is(err, context.DeadlineExceeded) {
		err = nil // A pooler in session mode lets the second client wait if conn has the last server process.
	}
	for i := 0; i < modeChecks && err == nil; i++ {
		err = found.wantProcess(ctx, conn, true)
	}
	return err
}

// wantProcess checks whether conn reaches the Postgres server process s. If the answer differs from the argument same,
// the pooler switches processes between clients, and the error is errTransactionMode.
func (s *server) wantProcess(ctx context.Context, conn *pgx.Conn, same bool) error {
	var process uint32
	if err := conn.QueryRow(ctx, "SELECT pg_backend_pid()::bigint").Scan(&process); err != nil {
		return fmt.Errorf("identify the server process: %w", err)
	}
	if (process == s.process) != same {
		return errTransactionMode
	}
	return nil
}
