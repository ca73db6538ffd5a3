//go:build ci || soak

package commands

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/rpc/client"
)

var bulkKeys = flag.Int64("bulk.keys", 30_000, "keys that TestBulkLoadIsNotRejected writes")

// Many clients write as fast as they can to storage nodes that sync. They queue, and
// none is refused.
func TestBulkLoadIsNotRejected(t *testing.T) {
	const workers = 512
	cluster := harness.StartCluster(t, separate(1, "", "-sync=true"))
	c := cluster.Client(client.Options{MaxAttempts: 1})
	var next, failed atomic.Int64
	var all sync.WaitGroup
	for range workers {
		all.Go(func() {
			for n := next.Add(1); n <= *bulkKeys; n = next.Add(1) {
				err := c.Put(t.Context(), fmt.Sprint("key-", n), make([]byte, 100))
				if err != nil && failed.Add(1) <= 3 {
					t.Errorf("write %d: %v", n, err)
				}
			}
		})
	}
	all.Wait()
	t.Logf("%d of %d writes failed", failed.Load(), *bulkKeys)
}

// A load competes with itself for the tenant's rate, and must not give up on any record because of that.
func TestLoadKeepsToTheTenantsRate(t *testing.T) {
	t.Parallel()
	p := harness.StartDev(t)
	file := filepath.Join(t.TempDir(), "lines")
	var lines []byte
	for i := range 1500 {
		lines = fmt.Appendf(lines, `{"key":"k%d","value":"v"}`+"\n", i)
	}
	if err := os.WriteFile(file, lines, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, command := range [][]string{{"tenant", "set-limits", "default", "-operations", "300"}, {"load", file}} {
		if _, stderr, code := p.Command(command...); code != 0 {
			t.Fatalf("%v: exit code %d: %s", command, code, stderr)
		}
	}
}
