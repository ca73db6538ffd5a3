package e2e

import (
	"os/exec"
	"strings"
	"testing"
)

// TestArrowsPointOneWay checks which packages of this module may import which,
// and that each driver and framework is used in one place only.
func TestArrowsPointOneWay(t *testing.T) {
	const module = "github.com/pairdb/coordinator/"
	// The first line that matches a package applies.
	ours := []struct{ room, may string }{
		{"ring", ""},
		{"coord/mutant", ""},
		{"coord/engine", "coord ring"},
		{"coord/conformance", "coord ring"},
		{"coord", "ring coord/mutant"},
		{"backends", "coord ring backends"},
		{"rpc", "coord ring rpc"},
		{"ops/test", "coord ring rpc backends ops"}, // tests start servers and stores
		// The command line and the configuration reach the client's generated
		// code and the contract's plain types.
		{"ops", "coord ring rpc/coordinatorpb rpc/client rpc/auth rpc/entry ops"},
	}
	// Only processes that run an engine import it. Stores and transports need only the contract.
	const engine, runsEngine = "coord/engine", "ops"
	theirs := map[string]string{
		"google.golang.org/grpc":             "rpc ops/cli ops/internal/telemetry/metrics ops/test ops/internal/certs ops/internal/remote ops/internal/backup ops/internal/bulk ops/internal/loadgen ops/internal/telemetry/tracing",
		"github.com/dgraph-io/badger":        "backends/badger",
		"github.com/cockroachdb/pebble":      "backends/pebble ops/test/bench",
		"modernc.org/sqlite":                 "backends/sqlite",
		"github.com/jackc/pgx":               "backends/postgres backends/postgrestest ops/internal/bulk",
		"github.com/redis/go-redis":          "backends/redis backends/redistest ops/internal/bulk",
		"github.com/hashicorp/hcl":           "ops/config",
		"github.com/hashicorp/go-hclog":      "ops/internal/telemetry/logging",
		"github.com/urfave/cli":              "ops/cli",
		"github.com/VictoriaMetrics/metrics": "ops/internal/telemetry/metrics",
		"go.opentelemetry.io":                "ops/internal/telemetry/tracing rpc/client", // the client only reads the span of its caller
		"database/sql":                       "backends/sqlite",
	}
	out, err := exec.Command("go", "list", "-f", `{{.ImportPath}}{{range .Imports}} {{.}}{{end}}`, module+"...").Output()
	if err != nil {
		t.Fatal(err)
	}
	lines := strings.Split(strings.TrimSpace(string(out)), "\n")
	if len(lines) < 10 {
		t.Fatalf("only %d packages are listed", len(lines))
	}
	within := func(path string, rooms string) bool {
		for _, room := range strings.Fields(rooms) {
			if path == room || strings.HasPrefix(path, room+"/") {
				return true
			}
		}
		return false
	}
	for _, line := range lines {
		fields := strings.Fields(line)
		path := strings.TrimPrefix(fields[0], module)
		if path == strings.TrimSuffix(module, "/") || path == "ops/process" {
			continue // they connect everything
		}
		for _, imported := range fields[1:] {
			if inner, ok := strings.CutPrefix(imported, module); ok {
				if inner == "ops/process" {
					t.Errorf("%s imports %s, which only the main package may do", path, inner)
				}
				if inner == engine && !within(path, runsEngine) {
					t.Errorf("%s imports %s, which is for %s", path, inner, runsEngine)
				}
				for _, o := range ours {
					if !within(path, o.room) {
						continue
					}
					if !within(inner, o.may) {
						t.Errorf("%s imports %s; %s may import: %s", path, inner, o.room, o.may)
					}
					break
				}
				continue
			}
			for prefix, rooms := range theirs {
				if (imported == prefix || strings.HasPrefix(imported, prefix+"/")) && !within(path, rooms) {
					t.Errorf("%s imports %s, which belongs to %s", path, imported, rooms)
				}
			}
		}
	}
}
