//go:build ci || soak

package commands

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
)

// A tenant can store as much as its quota permits, and again once it has deleted keys.
func TestStorageQuota(t *testing.T) {
	t.Parallel()
	p := harness.StartDev(t)
	p.Run("tenant", "set-limits", "default", "-stored-bytes", "100000")
	value := strings.Repeat("v", 10_000)
	put := func(i int) error {
		_, stderr, code := p.Command("put", fmt.Sprint("k", i), value)
		if code == 0 {
			return nil
		}
		if !strings.Contains(stderr, "QUOTA_EXCEEDED") || !strings.Contains(stderr, "not_applied") {
			t.Fatalf("put: exit %d, %s", code, stderr)
		}
		return errors.New(stderr)
	}
	stored := 0
	for ; stored < 20 && put(stored) == nil; stored++ {
	}
	if stored < 9 || stored > 11 {
		t.Errorf("%d values of 10,000 bytes fit into 100,000 bytes", stored)
	}
	want := fmt.Sprintf("default stores %d bytes", stored*(len(value)+2)+max(stored-10, 0))
	harness.Eventually(t, 10*time.Second, func() error {
		if stdout, stderr, _ := p.Command("tenant", "limits", "default"); !strings.Contains(stdout, want) {
			return fmt.Errorf("want %q, got %s%s", want, stdout, stderr)
		}
		return nil
	})
	for i := range 5 {
		if _, stderr, code := p.Command("delete", fmt.Sprint("k", i)); code != 0 {
			t.Errorf("delete at the quota: %s", stderr)
		}
	}
	harness.Eventually(t, 10*time.Second, func() error { return put(0) })
	_, page := harness.HTTPGet(t, "http://"+p.Ops+"/metrics")
	for _, want := range []string{
		`coordinator_tenant_stored_bytes_limit{tenant="default"} 100000`,
		`coordinator_tenant_allowance_bytes_limit{allowance="records",tenant="default"} 131072`,
		`coordinator_tenant_allowance_bytes{allowance="leases",tenant="default"} 0`,
	} {
		if !strings.Contains(page, want) {
			t.Errorf("the metrics lack %s", want)
		}
	}
}
