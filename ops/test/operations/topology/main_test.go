//go:build ci || soak

// Package topology tests migrations, repair, hints and zones with real processes.
package topology

import (
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/rpc/client"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

const valueBytes = 100

func bulkKey(i int) string { return fmt.Sprint("bulk-", i) }

// once returns a client that never retries.
func once(e harness.Endpoint, level client.Level) *client.Client {
	return e.Client(client.Options{MaxAttempts: 1, Level: level})
}

// fill returns a load that has written so many keys.
func fill(c *harness.Cluster, count, size int) *harness.Load {
	c.T.Helper()
	keys := make([]string, count)
	for i := range keys {
		keys[i] = bulkKey(i)
	}
	l := harness.NewLoad(c.T)
	writer := once(c.Endpoint, client.Quorum)
	began := time.Now()
	l.Each(keys, func(key string) error { return l.Write(writer.Put, key, size) })
	c.T.Logf("%d keys written in %v", count, time.Since(began).Round(time.Millisecond))
	return l
}
