//go:build ci || soak

package e2e

import (
	"crypto/rand"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
)

// A storage node is healed, and loses its directory. It is ready only while it has its vote.
func TestSickStorageNodeIsNotReady(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, "")
	client := c.Dial()
	restart := func() { c.Restart(0, "-ops-listen", "127.0.0.1:0", "-join", c.GRPC) }
	awaitHealth := func(code int, text string) {
		t.Helper()
		harness.Eventually(t, time.Minute, func() error {
			if got, body := harness.HTTPGet(t, "http://"+c.Storage[0].Ops+"/health/ready"); got != code || !strings.Contains(body, text) {
				return fmt.Errorf("readiness is %d %s, want %d with %q", got, body, code, text)
			}
			return nil
		})
	}
	awaitStatus := func(text string) {
		t.Helper()
		harness.Eventually(t, time.Minute, func() error {
			if out, _, _ := c.Command("status"); !strings.Contains(out, text) {
				return fmt.Errorf("status lacks %q:\n%s", text, out)
			}
			return nil
		})
	}
	const keys = 60
	for i := range keys {
		value := ""
		for len(value) < 800 {
			value += rand.Text()
		}
		harness.Eventually(t, harness.StartTimeout, func() error { return harness.Write(t, client, fmt.Sprint(i), value, "all") })
	}
	c.Storage[0].Terminate()
	restart() // writes a table
	c.Storage[0].Terminate()
	c.Storage[1].Terminate()
	tables, _ := filepath.Glob(filepath.Join(c.Storage[0].Dir, "*.sst")) // the pattern is valid
	table, err := os.ReadFile(slices.Max(tables))
	if err == nil {
		table[len(table)/2] ^= 0xff
		err = os.WriteFile(slices.Max(tables), table, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	restart()
	awaitHealth(http.StatusServiceUnavailable, "corrupt")
	awaitStatus("Node storage-1 has corrupt tables")
	c.Restart(1)
	awaitHealth(http.StatusOK, "ready")
	if who, err := c.Storage[0].Describe(); err != nil || who.Damaged != nil {
		t.Errorf("after healing: %+v, error %v", who, err)
	}

	harness.Eventually(t, time.Minute, func() error {
		if out, _, _ := c.Command("migration", "list"); !strings.Contains(out, "completed") || strings.Contains(out, "in_progress") {
			return fmt.Errorf("the healing has not ended:\n%s", out)
		}
		return nil
	})

	c.Storage[1].Terminate() // the rebuild waits for it
	if err := os.Rename(c.Storage[0].Dir, filepath.Join(t.TempDir(), "moved")); err != nil {
		t.Fatal(err)
	}
	// A compaction may notice it before the periodic check does.
	harness.Eventually(t, harness.StartTimeout, c.Storage[0].Logged("no such file or directory"))
	<-c.Storage[0].Done
	c.Storage[0].Kill() // reserves its address
	restart()
	awaitStatus("Node storage-1 was started on an empty disk")
	awaitHealth(http.StatusServiceUnavailable, "vote: ")
	c.Restart(1)
	awaitHealth(http.StatusOK, "ready")
}
