package sqlite

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"modernc.org/sqlite"

	"github.com/pairdb/coordinator/backends/internal/sqlstore"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
)

// parseCounter counts the statements that reach the connections of the driver.
type parseCounter struct {
	driver.Connector
	driverConn
	parsed int
}

func (p *parseCounter) Connect(ctx context.Context) (driver.Conn, error) {
	conn, err := p.Connector.Connect(ctx)
	p.driverConn, _ = conn.(driverConn)
	return p, err
}

func (p *parseCounter) PrepareContext(ctx context.Context, text string) (driver.Stmt, error) {
	p.parsed++
	return p.driverConn.PrepareContext(ctx, text)
}

func TestAConnectionKeepsABoundedNumberOfStatements(t *testing.T) {
	counter := &parseCounter{Connector: must.Value(sqlite.NewConnector("file::memory:"))(t)}
	db := sql.OpenDB(cachingConnector{counter})
	defer db.Close()

	const beyond = 5
	for round, want := range []int{maxIdleStatements + beyond, beyond} {
		counter.parsed = 0
		for i := range maxIdleStatements + beyond {
			var sum int
			must.Succeed(t, transact(t.Context(), db, func(tx sqlstore.Tx) error {
				_, err := tx.Get([]any{&sum}, fmt.Sprint("SELECT $1 + ", i), round)
				return err
			}))
			if sum != round+i {
				t.Fatalf("%d + %d is %d", round, i, sum)
			}
		}
		if counter.parsed != want {
			t.Errorf("round %d has parsed %d statements, want %d", round, counter.parsed, want)
		}
	}
}

func TestTimesFollowTheClockOfGo(t *testing.T) {
	path := filepath.Join(t.TempDir(), "m.db")
	virtualtime.Test(t, func(t *testing.T) {
		s := opened(t, Options{Path: path})
		self := coord.RunningCoordinator{Writer: coord.Writer{ID: "c1", Incarnation: 1}}
		must.Succeed(t, s.Announce(t.Context(), self, time.Hour))
		for _, want := range []int{1, 0} {
			time.Sleep(59 * time.Minute)
			if running := must.Value(s.Coordinators(t.Context()))(t); len(running) != want {
				t.Errorf("%d coordinators are running, want %d", len(running), want)
			}
		}
	})
}
