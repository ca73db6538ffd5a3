package e2e

import (
	"math"
	"os"
	"strconv"
	"strings"
	"testing"
)

// memoryLimit returns the memory limit that a process reports.
func memoryLimit(t *testing.T, p *process) float64 {
	t.Helper()
	_, page := httpGet(t, "http://"+p.ops+"/metrics")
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
	starts := map[string]func() *process{
		"coordinator": func() *process { return startDev(t) },
		"storage":     func() *process { return startStorage(t, "s1", t.TempDir()) },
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
}

// A storage node serves profiles only with -pprof.
func TestStorageNodeProfiles(t *testing.T) {
	for want, args := range map[int][]string{404: nil, 200: {"-pprof"}} {
		p := startStorage(t, "s1", t.TempDir(), args...)
		if code, _ := httpGet(t, "http://"+p.ops+"/debug/pprof/goroutine?debug=1"); code != want {
			t.Errorf("storage %v: profiles answer with %d, want %d", args, code, want)
		}
	}
}
