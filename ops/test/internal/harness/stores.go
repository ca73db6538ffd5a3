package harness

import (
	"fmt"
	"path/filepath"
	"testing"

	"github.com/pairdb/coordinator/backends/postgrestest"
	"github.com/pairdb/coordinator/backends/redistest"
)

// Production holds the stores that a production cluster shares: Postgres and Redis.
type Production struct {
	Postgres *postgrestest.Server
	Database string // URL
	Redis    *redistest.Server
	Dir      string // Dir contains the data directories of the coordinators.
}

// RedisPassword is the password of the Redis server.
const RedisPassword = "r3dis-p@ss"

// StartProduction starts Postgres and Redis.
func StartProduction(t *testing.T) *Production {
	t.Helper()
	p := &Production{Dir: t.TempDir(), Postgres: postgrestest.Start(t), Redis: redistest.Start(t, redistest.Options{
		Password: RedisPassword, AppendOnly: true,
		// Killing the process does not need fsync to keep its data, and a busy disk must not
		// delay idempotency records for longer than the coordinator waits.
		Settings: []string{"appendfsync no"},
	})}
	p.Database = p.Postgres.Database(t)
	return p
}

// Config returns a coordinator's configuration with this idempotency block.
func (p *Production) Config(id, listen, idempotency, extra string) string {
	return fmt.Sprintf(`
node_id  = %q
data_dir = %q
server {
  listen = %q
}
metrics {
  listen = "127.0.0.1:0"
}
consistency {
  read_timeout  = "1s"
  write_timeout = "1s"
}
metadata "postgres" {
  url             = %q
  max_connections = 2
  min_connections = 0
}
%s
%s`, id, filepath.Join(p.Dir, id), listen, p.Database, idempotency, extra)
}

// RedisBlock returns the idempotency block for the Redis server.
func (p *Production) RedisBlock() string {
	return fmt.Sprintf("idempotency \"redis\" {\n  address = %q\n  password = %q\n}\n", p.Redis.Addr(), RedisPassword)
}

// StartPair starts a pair that uses the stores.
func (p *Production) StartPair(t *testing.T, idempotency string) *Pair {
	t.Helper()
	return StartPair(t, func(i int, listen string) *Process {
		return StartFromText(t, p.Config(fmt.Sprintf("coordinator-%d", i+1), listen, idempotency, ""))
	})
}
