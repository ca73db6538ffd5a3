package layout

import (
	"os/exec"
	"strings"
	"testing"
)

const module = "github.com/pairdb/coordinator/"

// TestArrowsPointOneWay checks which packages of this module may import which,
// and that each driver and framework is used in one place only.
func TestArrowsPointOneWay(t *testing.T) {
	const (
		contract = ".coord coord/acceptor coord/backoff coord/collect coord/decimal coord/guard coord/headcodec " +
			"coord/idempotency coord/keyname coord/panics coord/term coord/textfile coord/workers ring"
		decisions = contract + " coord/internal/protocol coord/internal/topology"
		knowledge = decisions + " coord/internal/catalog coord/internal/cluster coord/internal/witness"
		tools     = contract + " rpc/collection rpc/coordinatorpb rpc/client rpc/auth rpc/entry ops/internal"

		backup   = " ops/internal/backup/"
		helpers  = contract + " rpc/coordinatorpb ops/internal/human ops/internal/progress"
		stored   = helpers + backup + "format" + backup + "objectstore"
		verified = stored + backup + "archive" + backup + "tempfile" + backup + "source"
		commands = verified + " ops/internal/remote"
	)
	// The first line that matches a package applies.
	ours := []struct{ room, may string }{
		{"ring", ""},
		{"coord/internal/protocol", contract},
		{"coord/internal/topology", contract},
		{"coord/internal/catalog", decisions},
		{"coord/internal/witness", contract},
		{"coord/internal/ownership", contract + " coord/internal/topology coord/internal/witness"},
		{"coord/internal/cluster", decisions + " coord/internal/catalog coord/internal/ownership"},
		{"coord/internal/handoff", knowledge},
		{"coord/internal/receipt", contract},
		{"coord/internal/prune", knowledge},
		{"coord/internal/promises", knowledge},
		{"coord/internal/rebalance", knowledge + " coord/internal/kv coord/internal/ownership coord/internal/prune"},
		{"coord/internal/gc", knowledge + " coord/internal/kv coord/internal/prune coord/internal/receipt"},
		{"coord/internal/horizon", knowledge},
		{"coord/internal/kv", knowledge + " coord/internal/handoff"},
		{"coord/internal/moment", knowledge},
		{"coord/internal/fringe", contract},
		{"coord/internal/reading", knowledge + " coord/internal/kv coord/internal/fringe"},
		{"coord/internal/query", knowledge + " coord/internal/kv coord/internal/moment coord/internal/reading"},
		{"coord/internal/rangescan", knowledge},
		{"coord/internal/txn", knowledge + " coord/internal/receipt"},
		{"coord/internal/unique", knowledge + " coord/internal/query coord/internal/txn"},
		{"coord/internal/write", knowledge + " coord/internal/kv coord/internal/txn coord/internal/unique" +
			" coord/internal/receipt coord/internal/response coord/internal/storename"},
		{"coord/internal/response", contract},
		{"coord/internal/upgrade", knowledge + " coord/internal/storename"},
		{"coord/internal", knowledge + " coord/internal/handoff coord/internal/kv"},
		{"coord/engine", contract + " coord/internal"},
		{"coord", contract},
		{"backends", contract + " backends"},
		{"rpc/collection", ".coord coord/keyname"},
		{"rpc", contract + " rpc"},
		{"ops/test", "coord ring rpc backends ops"}, // tests start servers and stores
		{"ops/process", contract + " coord/engine rpc backends ops/config ops/internal"},
		// settings are decoded into the options of their users
		{"ops/config", tools + " coord/engine rpc/limit backends"},
		{"ops/internal/backup/format", helpers},
		{"ops/internal/backup/objectstore", helpers},
		{"ops/internal/backup/tempfile", ""},
		{"ops/internal/backup/archive", stored},
		{"ops/internal/backup/source", verified},
		{"ops/internal/backup/merge", verified},
		{"ops/internal/backup/take", commands},
		{"ops/internal/backup/continuous", commands + backup + "take"},
		{"ops/internal/backup/restore", commands + backup + "merge rpc/entry/check"},
		{"ops/internal/backup/undo", commands + backup + "merge" + backup + "restore rpc/collection" +
			" rpc/entry/writelog ops/internal/bulk"},
		{"ops/internal/backup/backuptest", stored + " ops/test/support/must"},
		{"ops/internal/wiring", ".coord coord/engine rpc/entry"},
		{"ops/internal/rollcall", contract + " rpc/storage"},
		{"ops/internal/scaffold", "coord/textfile rpc/auth ops/internal/certs ops/deploy/systemd"},
		{"ops/internal/verdict", tools + " rpc/limit"},
		{"ops/pairdbtest", "ops/process rpc/client rpc/coordinatorpb"},
		{"ops/cli", tools + " ops/config ops/cli"},
		{"ops", tools},
	}
	theirs := map[string]string{
		"google.golang.org/grpc": "rpc ops/cli ops/process ops/internal/telemetry/metrics ops/test " +
			"ops/internal/certs ops/internal/remote ops/internal/backup ops/internal/bulk ops/internal/loadgen " +
			"ops/internal/telemetry/tracing ops/internal/telemetry/logging",
		"github.com/dgraph-io/badger":        "backends/badger",
		"github.com/cockroachdb/pebble":      "backends/pebble ops/test",
		"modernc.org/sqlite":                 "backends/sqlite ops/test/cluster",
		"github.com/jackc/pgx":               "backends/postgres backends/postgrestest ops/internal/bulk ops/test",
		"github.com/redis/go-redis":          "backends/redis backends/redistest ops/internal/bulk",
		"github.com/yuin/gopher-lua":         "rpc/redis/internal/script/lua",
		"github.com/hashicorp/hcl":           "ops/config ops/internal/scaffold",
		"github.com/hashicorp/go-hclog":      "ops/process ops/internal/telemetry/logging",
		"github.com/minio/minio-go":          "ops/internal/backup/objectstore ops/test",
		"filippo.io/age":                     "ops/internal/backup ops/test",
		"golang.org/x/text/encoding":         "coord/textfile ops/test",
		"github.com/urfave/cli":              "ops/cli",
		"github.com/VictoriaMetrics/metrics": "ops/internal/telemetry/metrics",
		// the client only reads the span of its caller
		"go.opentelemetry.io": "ops/internal/telemetry/tracing rpc/client",
		"database/sql":        "backends/sqlite ops/test/cluster",
	}
	out, err := exec.Command("go", "list",
		"-f", `{{.ImportPath}}{{range .Imports}} {{.}}{{end}}`, module+"...").Output()
	if err != nil {
		t.Fatal(err)
	}
	lines := strings.Split(strings.TrimSpace(string(out)), "\n")
	if len(lines) < 10 {
		t.Fatalf("only %d packages are listed", len(lines))
	}
	for _, line := range lines {
		fields := strings.Fields(line)
		path := strings.TrimPrefix(fields[0], module)
		if path == strings.TrimSuffix(module, "/") {
			continue // the main package
		}
		for _, imported := range fields[1:] {
			if inner, ok := strings.CutPrefix(imported, module); ok {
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
