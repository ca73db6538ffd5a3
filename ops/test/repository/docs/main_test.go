// Package docs checks that the links, tables and examples of the documentation are true.
package docs

import (
	"os"
	"testing"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
