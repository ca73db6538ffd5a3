package harness

import (
	"cmp"
	"fmt"
	"path/filepath"
	"testing"

	"github.com/pairdb/coordinator/backends/postgrestest"
	"github.com/pairdb/coordinator/backends/redistest"
)

// Stores are the servers that coordinators share. A server that the Shape does not need is nil.
type Stores struct {
	Postgres *postgrestest.Server
	Redis    *redistest.Server
	// Database is the URL of Postgres in the configuration, and RedisAddress the address of Redis.
	Database, RedisAddress string
}

// RedisPassword is the password of the Redis server.
const RedisPassword = "r3dis-p@ss"

// StartStores starts the servers that a shape needs.
func StartStores(t *testing.T, shape Shape) (s Stores) {
	t.Helper()
	if !shape.Embedded {
		s.Postgres = postgrestest.Start(t)
		s.Database = s.Postgres.Database(t)
	}
	if shape.Idempotency == "redis" {
		s.Redis = redistest.Start(t, redistest.Options{Password: RedisPassword, AppendOnly: true})
		s.RedisAddress = s.Redis.Addr()
	}
	return s
}

func (c *Cluster) metadataBlock() string {
	if c.shape.Embedded {
		return block(`metadata "sqlite"`, set("path", filepath.Join(c.dir, "metadata.db")))
	}
	pool := set("max_connections", cmp.Or(c.shape.Pool, 15)) + set("min_connections", 0)
	return block(`metadata "postgres"`, set("url", c.Database), pool)
}

func (c *Cluster) idempotencyBlock() string {
	if c.Redis != nil {
		return block(`idempotency "redis"`, set("address", c.RedisAddress), set("password", RedisPassword))
	}
	usual := "cluster"
	if c.shape.Embedded {
		usual = "badger"
	}
	return block(fmt.Sprintf("idempotency %q", cmp.Or(c.shape.Idempotency, usual)))
}
