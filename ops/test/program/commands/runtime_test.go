//go:build ci || soak

package commands

import (
	"math"
	"os"
	"strconv"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
)

// memoryLimit returns the memory limit that a process reports.
func memoryLimit(t *testing.T, p *harness.Process) float64 {
	t.Helper()
	_, page := harness.HTTPGet(t, "http://"+p.Ops+"/metrics")
	for line := range strings.Lines(page) {
		if value, ok := strings.CutPrefix(line, "go_memlimit_bytes "); ok {
			limit, err := strconv.ParseFloat(strings.TrimSpace(value), 64)
			if err != nil {
				t.Fatal(err)
			}
			return limit
		}
	}
	t.Fatal("go_memlimit_bytes is not on the page")
	return 0
}

// Coordinators and storage nodes set a memory limit, and
// the environment can override it.
func TestMemoryLimit(t *testing.T) {
	starts := map[string]func() *harness.Process{
		"coordinator": func() *harness.Process { return harness.StartDev(t) },
		"storage":     func() *harness.Process { return harness.StartStorage(t, "s1", t.TempDir()) },
	}
	for _, name := range []string{"GOMEMLIMIT", "AUTOMEMLIMIT"} {
		t.Setenv(name, "") // so that it is restored
		os.Unsetenv(name)
	}
	for name, run := range starts {
		if limit := memoryLimit(t, run()); limit <= 0 || limit >= math.MaxInt64 {
			t.Errorf("%s: by itself the limit is %g bytes", name, limit)
		}
	}
	t.Setenv("GOMEMLIMIT", "300MiB")
	for name, run := range starts {
		if limit := memoryLimit(t, run()); limit != 300<<20 {
			t.Errorf("%s: with GOMEMLIMIT=300MiB the limit is %g bytes", name, limit)
		}
	}
	p := harness.StartStorage(t, "s1", t.TempDir(), "-memory", "1GiB")
	if budget := harness.Metric(t, p, "storage_memory_budget_bytes"); budget > 400<<20 {
		t.Errorf("with GOMEMLIMIT=300MiB the reported budget is %g bytes", budget)
	}
}

func TestStorageMemoryBudget(t *testing.T) {
	t.Parallel()
	const budget = 200 << 20
	p := harness.StartStorage(t, "s1", t.TempDir(), "-memory", "200MiB")
	got := harness.Metric(t, p, "storage_memory_budget_bytes")
	limit := memoryLimit(t, p)
	if got != budget || limit >= budget || limit < budget/2 {
		t.Errorf("the budget is %g bytes, and the limit of the runtime %g", got, limit)
	}
}

// A storage node serves profiles only with -pprof.
func TestStorageNodeProfiles(t *testing.T) {
	t.Parallel()
	for want, args := range map[int][]string{404: nil, 200: {"-pprof"}} {
		p := harness.StartStorage(t, "s1", t.TempDir(), args...)
		if code, _ := harness.HTTPGet(t, "http://"+p.Ops+"/debug/pprof/goroutine?debug=1"); code != want {
			t.Errorf("storage %v: profiles answer with %d, want %d", args, code, want)
		}
	}
}
