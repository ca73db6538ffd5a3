//go:build ci || soak

package commands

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
	c := harness.StartCluster(t, separate(1, ""))
	client := c.Dial()
	sick := c.Nodes[0]
	sick.Join = c.GRPC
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
		harness.Eventually(t, harness.StartTimeout, func() error {
			return harness.Write(t, client, fmt.Sprint(i), value, "all")
		})
	}
	sick.Terminate()
	sick.Start() // writes a table
	sick.Terminate()
	c.Nodes[1].Terminate()
	tables, _ := filepath.Glob(filepath.Join(sick.Dir, "*.sst")) // the pattern is valid
	table, err := os.ReadFile(slices.Max(tables))
	if err == nil {
		table[len(table)/2] ^= 0xff
		err = os.WriteFile(slices.Max(tables), table, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	sick.Start()
	sick.AwaitReadiness(time.Minute, http.StatusServiceUnavailable, "corrupt")
	awaitStatus("Node storage-1 has corrupt tables")
	c.Nodes[1].Start()
	sick.AwaitReadiness(time.Minute, http.StatusOK, "ready")
	if who, err := sick.Describe(); err != nil || who.Damaged != nil {
		t.Errorf("after healing: %+v, error %v", who, err)
	}

	harness.Eventually(t, time.Minute, func() error {
		out, _, _ := c.Command("migration", "list")
		if !strings.Contains(out, "completed") || strings.Contains(out, "in_progress") {
			return fmt.Errorf("the healing has not ended:\n%s", out)
		}
		return nil
	})

	c.Nodes[1].Terminate() // the rebuild waits for it
	if err := os.Rename(sick.Dir, filepath.Join(t.TempDir(), "moved")); err != nil {
		t.Fatal(err)
	}
	// A compaction may notice it before the periodic check does.
	harness.Eventually(t, harness.StartTimeout, sick.Logged("no such file or directory"))
	<-sick.Done
	sick.Start()
	awaitStatus("Node storage-1 was started on an empty disk")
	sick.AwaitReadiness(time.Minute, http.StatusServiceUnavailable, "vote: ")
	c.Nodes[1].Start()
	sick.AwaitReadiness(time.Minute, http.StatusOK, "ready")
}
