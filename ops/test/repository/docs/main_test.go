// Package docs checks that the links, tables and examples of the documentation are true.
package docs

import (
	"os"
	"testing"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }
