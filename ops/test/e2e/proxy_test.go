package e2e

import (
	"errors"
	"strings"
	"testing"
	"time"
)

// Companies set a proxy for all processes. Storage nodes and commands reach the
// coordinator directly.
func TestNoProxyWithinTheCluster(t *testing.T) {
	t.Setenv("HTTPS_PROXY", "http://127.0.0.1:9") // nothing listens there
	c := startConfigured(t, "coordinator-1", t.TempDir(), "")
	// No proxy is ever used for localhost, but in capitals it is a name like any other.
	address := strings.Replace(c.grpc, "127.0.0.1", "LOCALHOST", 1)
	startStorage(t, "storage-1", t.TempDir(), "-join", address)
	eventually(t, 20*time.Second, func() error {
		nodes, errs, code := runCommand(t, nil, "node", "list", "-addr", address)
		if code != 0 || !strings.Contains(nodes, "storage-1") {
			return errors.New(nodes + errs)
		}
		return nil
	})
}
