package formats

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/pairdb/coordinator/backends"
	"github.com/pairdb/coordinator/backends/postgres"
	"github.com/pairdb/coordinator/backends/postgrestest"
	"github.com/pairdb/coordinator/backends/redistest"
	"github.com/pairdb/coordinator/backends/sqlite"
	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

// Each release has the archive of a cluster for each kind of idempotency store that it supports. Those
// with Badger and the cluster store have their metadata in SQLite, the others in Postgres.
const (
	withBadger   = "badger"
	withCluster  = "cluster"
	withPostgres = "postgres" // Only releases up to 0.3.0 have this store.
	withRedis    = "redis"
)

// The files of the stores in an archive.
const (
	sqliteFile   = "metadata.db"
	badgerDir    = "idempotency"
	postgresFile = "postgres.sql"
	redisFile    = "redis.json"
)

// stores are the metadata store and the idempotency store of a cluster.
type stores struct {
	kind     string
	dir      string            // of the cluster's files
	database string            // the URL of Postgres, or empty
	redis    *redistest.Server // or nil
}

func emptyStores(t *testing.T, kind, dir string) *stores {
	s := &stores{kind: kind, dir: dir}
	if kind == withPostgres || kind == withRedis {
		s.database = postgrestest.Start(t).Database(t)
	}
	if kind == withRedis {
		s.redis = redistest.Start(t, redistest.Options{AppendOnly: true})
	}
	return s
}

func (s *stores) path(name string) string { return filepath.Join(s.dir, name) }

func (s *stores) startCoordinator(t *testing.T) *harness.Process {
	return harness.StartFromText(t, s.configuration(t))
}

func (s *stores) configuration(t *testing.T) string {
	metadata := fmt.Sprintf(`"postgres" { url = %q }`, s.database)
	idempotency := `"cluster" {}`
	if s.database == "" {
		metadata = fmt.Sprintf(`"sqlite" { path = %q }`, s.path(sqliteFile))
	}
	switch s.kind {
	case withBadger:
		idempotency = fmt.Sprintf(`"badger" { path = %q }`, s.path(badgerDir))
	case withRedis:
		idempotency = fmt.Sprintf(`"redis" { address = %q }`, s.redis.Addr())
	}
	return fmt.Sprintf(`
node_id  = %q
data_dir = %q
server { listen = "127.0.0.1:0" }
metrics { listen = "127.0.0.1:0" }
consistency {
  read_timeout  = "10s"
  write_timeout = "10s"
}
metadata %s
idempotency %s`, coordinatorID, t.TempDir(), metadata, idempotency)
}

const coordinatorID = "coordinator-1"

func (s *stores) openMetadata(t *testing.T) backends.Metadata {
	if s.database == "" {
		return must.Value(sqlite.Open(t.Context(), sqlite.Options{Path: s.path(sqliteFile)}))(t)
	}
	return must.Value(postgres.Open(t.Context(), postgres.Options{URL: s.database}))(t)
}

func (s *stores) execute(t *testing.T, statements string) {
	conn := must.Value(pgx.Connect(t.Context(), s.database))(t)
	defer conn.Close(t.Context())
	must.Value(conn.Exec(t.Context(), statements))(t)
}

// load fills the servers from their files.
func (s *stores) load(t *testing.T) {
	if s.database != "" {
		s.execute(t, string(must.Value(os.ReadFile(s.path(postgresFile)))(t)))
	}
	if s.redis != nil {
		for _, record := range readJSON[[]redisRecord](t, s.path(redisFile)) {
			must.Value(s.redis.Do(t.Context(), "SET", record.Key, record.Value))(t)
		}
	}
}

type redisRecord struct{ Key, Value []byte }
