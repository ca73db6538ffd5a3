//go:build ci || soak

package commands

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
)

// Companies set a proxy for all processes. Storage nodes and commands reach the
// coordinator directly.
func TestNoProxyWithinTheCluster(t *testing.T) {
	t.Setenv("HTTPS_PROXY", "http://127.0.0.1:9") // nothing listens there
	c := harness.StartConfigured(t, "coordinator-1", t.TempDir(), "")
	// No proxy is ever used for localhost, but in capitals it is a name like any other.
	address := strings.Replace(c.GRPC, "127.0.0.1", "LOCALHOST", 1)
	harness.StartStorage(t, "storage-1", t.TempDir(), "-join", address)
	harness.Eventually(t, 20*time.Second, func() error {
		nodes, errs, code := harness.RunCommand(t, nil, "node", "list", "-addr", address)
		if code != 0 || !strings.Contains(nodes, "storage-1") {
			return errors.New(nodes + errs)
		}
		return nil
	})
}
