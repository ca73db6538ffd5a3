//go:build soak

package upgrade

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

// storeEpoch replaces each statement by which a storage node takes an epoch.
const storeEpoch = "s.current.Store(epoch); upgraded.Store(coord.ClusterVersionOf(epoch) == coord.NewestClusterVersion)"

// successorEdits turn this tree into a release with one more cluster version. From that version
// on, the tables have another column, and storage nodes write records that this tree cannot read.
var successorEdits = []struct{ file, old, new string }{
	{"ops/process/version.go", "{ return version }", `{ return version + "-next" }`},
	{"coord/upgrade.go", "NewestClusterVersion ClusterVersion = ", "NewestClusterVersion ClusterVersion = 1 + "},
	{"backends/postgres/schema.go", "}, s.later...)",
		`{ClusterVersion: coord.NewestClusterVersion, Script: "ALTER TABLE tenants ADD COLUMN note TEXT"}}, ` +
			`s.later...)`},
	{"backends/pebble/epoch.go", "type epochState struct", "var upgraded atomic.Bool\ntype epochState struct"},
	{"backends/pebble/epoch.go", "\n\ts.current.Store(epoch)", "\n" + storeEpoch},
	{"backends/pebble/epoch.go", "\t\ts.current.Store(epoch)", storeEpoch},
	{"backends/pebble/record.go", "dst = append(dst, recordFormat)",
		"if upgraded.Load() { dst = append(dst, recordFormat+1) } else { dst = append(dst, recordFormat) }"},
	{"backends/pebble/record.go", "b[0] != recordFormat", "b[0] != recordFormat && b[0] != recordFormat+1"},
}

// buildSuccessor builds the program with successorEdits, and returns its path.
func buildSuccessor(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	overlay := map[string]string{}
	for _, edit := range successorEdits {
		source, err := filepath.Abs(filepath.Join("../../../..", edit.file))
		must.Succeed(t, err)
		from, edited := overlay[source]
		if !edited {
			from = source
			overlay[source] = filepath.Join(dir, strings.ReplaceAll(edit.file, "/", "_"))
		}
		text, err := os.ReadFile(from)
		must.Succeed(t, err)
		if n := strings.Count(string(text), edit.old); n != 1 {
			t.Fatalf("%s contains %q %d times, want once", edit.file, edit.old, n)
		}
		must.Succeed(t, os.WriteFile(overlay[source], []byte(strings.Replace(string(text), edit.old, edit.new, 1)),
			0o600))
	}
	text, err := json.Marshal(map[string]any{"Replace": overlay})
	must.Succeed(t, err)
	file := filepath.Join(dir, "overlay.json")
	program := filepath.Join(dir, "coordinator")
	must.Succeed(t, os.WriteFile(file, text, 0o600))
	must.Succeed(t, harness.Build(program, "-overlay", file))
	return program
}
