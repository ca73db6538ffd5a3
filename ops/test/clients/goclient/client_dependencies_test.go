package goclient

import (
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// "go mod tidy" in an application downloads the dependencies of the client, and those of the
// tests of every package that the client imports. They must not include a server.
func TestClientDependencies(t *testing.T) {
	t.Parallel()
	var ours []string
	for _, path := range goList(t, "-deps", clientPackage) {
		if strings.HasPrefix(path, module+"/") {
			ours = append(ours, path)
		}
	}
	if !slices.Contains(ours, clientPackage) {
		t.Fatalf("the client is not among %v", ours)
	}
	forbidden := []string{
		"github.com/cockroachdb/pebble", "github.com/dgraph-io/badger", "modernc.org/sqlite",
		"github.com/jackc/pgx", "github.com/redis/go-redis",
		module + "/backends", module + "/coord/engine", module + "/ops", module + "/rpc/grpcapi", module + "/rpc/entry",
	}
	all := goList(t, append([]string{"-deps", "-test"}, ours...)...)
	// This helper of tests is no server. What it imports stays in the list.
	all = slices.DeleteFunc(all, func(path string) bool { return path == module+"/ops/test/support/virtualtime" })
	for _, prefix := range forbidden {
		i := slices.IndexFunc(all, func(path string) bool {
			return path == prefix || strings.HasPrefix(path, prefix+"/")
		})
		if i >= 0 {
			t.Errorf("users of the client would download %s, which is imported by %v or their tests", all[i], ours)
		}
	}
}

// goList returns the import paths that "go list" prints.
func goList(t *testing.T, args ...string) []string {
	t.Helper()
	var stderr strings.Builder
	cmd := exec.CommandContext(t.Context(), "go", append([]string{"list"}, args...)...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("go list: %v\n%s", err, &stderr)
	}
	return strings.Fields(string(out))
}
