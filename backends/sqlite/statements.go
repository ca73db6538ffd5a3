package sqlite

import (
	"context"
	"database/sql/driver"
	"errors"
	"fmt"
)

// Parsing a statement costs about as much as running it, and a coordinator repeats the same few statements all the
// time. So each connection keeps the statements that it has parsed. SQLite parses one again if the schema has changed.
//
// The cache is below package database/sql, whose own prepared statements belong either to one transaction, or to a
// pool. Preparing one for the pool needs a free connection, and a transaction that writes holds the only one.

// maxIdleStatements bounds the cache of a connection, because the size of a page is part of some statements' text.
const maxIdleStatements = 128

// driverConn is what database/sql uses of a connection of the driver.
type driverConn interface {
	driver.Conn
	driver.ConnBeginTx
	driver.ConnPrepareContext
	driver.SessionResetter
	driver.Validator
}

// driverStmt is what database/sql uses of a statement of the driver.
type driverStmt interface {
	driver.Stmt
	driver.StmtExecContext
	driver.StmtQueryContext
}

// cachingConnector makes connections that keep their statements.
type cachingConnector struct{ driver.Connector }

func (c cachingConnector) Connect(ctx context.Context) (driver.Conn, error) {
	conn, err := c.Connector.Connect(ctx)
	if err != nil {
		return nil, err
	}
	complete, ok := conn.(driverConn)
	if !ok {
		return nil, errors.Join(fmt.Errorf("the driver's connection %T lacks a method", conn), conn.Close())
	}
	return &cachingConn{driverConn: complete, idle: map[string]*cachedStmt{}}, nil
}

// cachingConn is a connection that keeps its statements. Package database/sql makes one call at a time.
type cachingConn struct {
	driverConn
	// idle has the statements that are not in use, by their text.
	idle map[string]*cachedStmt
}

func (c *cachingConn) PrepareContext(ctx context.Context, text string) (driver.Stmt, error) {
	if stmt, ok := c.idle[text]; ok {
		delete(c.idle, text)
		return stmt, nil
	}
	stmt, err := c.driverConn.PrepareContext(ctx, text)
	if err != nil {
		return nil, err
	}
	complete, ok := stmt.(driverStmt)
	if !ok {
		return nil, errors.Join(fmt.Errorf("the driver's statement %T lacks a method", stmt), stmt.Close())
	}
	return &cachedStmt{driverStmt: complete, conn: c, text: text}, nil
}

// Close closes the statements first, because SQLite keeps the file open as long as one exists.
func (c *cachingConn) Close() (err error) {
	for _, stmt := range c.idle {
		err = errors.Join(err, stmt.driverStmt.Close())
	}
	c.idle = nil
	return errors.Join(err, c.driverConn.Close())
}

// cachedStmt is a statement that returns to its connection when it is closed.
type cachedStmt struct {
	driverStmt
	conn *cachingConn
	text string
}

func (s *cachedStmt) Close() error {
	idle := s.conn.idle
	if idle == nil || idle[s.text] != nil || len(idle) >= maxIdleStatements {
		return s.driverStmt.Close() // The connection is closed, has another copy, or has no room.
	}
	idle[s.text] = s
	return nil
}
