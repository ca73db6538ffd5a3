//go:build ci || soak

// Package scenarios runs one list of scenarios against the clients for Go, Python and TypeScript, with real servers,
// TLS and tokens. Each client runs in a driver (see package drivers).
package scenarios

import (
	"os"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
)

// timeout limits each operation of a client, and each wait of a test. Only a failing test waits so long.
const timeout = time.Minute

func TestMain(m *testing.M) {
	if len(os.Args) == 2 && os.Args[1] == goDriverArgument {
		driveGoClient()
		return
	}
	os.Exit(harness.Main(m))
}
