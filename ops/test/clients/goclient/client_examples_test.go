package goclient

import (
	"go/doc"
	"go/parser"
	"go/token"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/ops/test/support/tier"
)

const (
	module        = "github.com/pairdb/coordinator"
	clientPackage = module + "/rpc/client"
)

// The examples stay in the client's documentation, and run here against a server.
func TestClientExamples(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	address, _ := serve(t, newEngine(t), "", nil)
	cmd := exec.CommandContext(t.Context(), "go", "test", "-vet=off", "-count=1", "-v", "-run=^Example", clientPackage)
	// The race detector needs cgo, with which the client and its dependencies would be compiled once more.
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0", "PAIRDB_EXAMPLE_ADDRESS="+address)
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	file, err := parser.ParseFile(token.NewFileSet(), filepath.FromSlash("../../../../rpc/client/example_test.go"), nil,
		parser.ParseComments)
	if err != nil {
		t.Fatal(err)
	}
	runnable := 0
	for _, e := range doc.Examples(file) {
		if e.Output == "" {
			continue
		}
		runnable++
		if !strings.Contains(string(out), "--- PASS: Example"+e.Name+" ") {
			t.Errorf("Example%s did not run:\n%s", e.Name, out)
		}
	}
	if runnable == 0 {
		t.Error("the client has no runnable examples")
	}
}
