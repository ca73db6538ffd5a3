//go:build ci || soak

package proxies

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/rpc/client"
)

// site is a proxy, a coordinator with TLS and tokens behind it, and one storage node.
type site struct {
	t           *testing.T
	proxy       *proxy
	coordinator *harness.Process
	config      string // the coordinator's file
	ca, token   string // files
}

func startSite(t *testing.T, p program) *site {
	p.find(t)
	cert, dir := harness.MakeCerts(t), t.TempDir()
	s := &site{t: t, ca: cert("ca"), token: filepath.Join(dir, "token")}
	token, stderr, code := harness.RunCommand(t, nil, "token", "-dev", dir, "-role", "admin", "-tenant", "*")
	if code != 0 {
		t.Fatal(stderr)
	}
	must(t, os.WriteFile(s.token, []byte(token), 0o600))
	s.config = harness.Configuration(t, "coordinator-1", dir, harness.FreeAddress(t), fmt.Sprintf(`
auth {
  jwt {
    key "dev" {
      algorithm = "EdDSA"
      file      = %q
    }
  }
}`, filepath.Join(dir, "token.pem")), fmt.Sprintf(`
  tls {
    cert_file = %q
    key_file  = %q
  }`, cert("server"), cert("server-key")))
	s.coordinator = harness.Start(t, harness.ServingLine, "-config", s.config)
	s.proxy = p.start(t, cert, s.coordinator.GRPC)
	node := harness.StartStorage(t, "storage-1", t.TempDir(), "-sync=false", "-join", s.coordinator.GRPC, "-ca", s.ca, "-token-file", s.token)
	harness.Eventually(t, patience, node.Logged(`"joined"`))
	harness.Eventually(t, patience, func() error { return s.try(0, "storage-1", "node", "list") })
	s.command(0, "created", "tenant", "create", "default", "-rf", "1")
	return s
}

// restart stops the coordinator gracefully, calls meanwhile, and starts it again.
func (s *site) restart(meanwhile func()) {
	if code := s.coordinator.Terminate(); code != 0 {
		s.t.Errorf("the coordinator ended with %d", code)
	}
	meanwhile()
	s.coordinator = harness.Start(s.t, harness.ServingLine, "-config", s.config)
}

func (s *site) dial() *client.Client {
	c, err := client.Dial(s.proxy.address, client.Options{CA: s.ca, TokenFile: s.token, Timeout: patience})
	must(s.t, err)
	s.t.Cleanup(func() { c.Close() })
	return c
}

// command runs the command line through the proxy. It must exit with a code and print a text.
func (s *site) command(code int, text string, args ...string) {
	s.t.Helper()
	if err := s.try(code, text, args...); err != nil {
		s.t.Error(err)
	}
}

func (s *site) try(code int, text string, args ...string) error {
	stdout, stderr, got := harness.RunCommand(s.t, nil, append(args, "-addr", s.proxy.address, "-ca", s.ca, "-token-file", s.token)...)
	if got != code || !strings.Contains(stdout+stderr, text) {
		return fmt.Errorf("%v: exit %d, want %d with %q:\n%s%s", args, got, code, text, stdout, stderr)
	}
	return nil
}
