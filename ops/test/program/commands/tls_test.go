//go:build ci || soak

package commands

import (
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
)

// Clients, coordinator and storage nodes require each other's certificates.
func TestMutualTLS(t *testing.T) {
	t.Parallel()
	cert := harness.MakeCerts(t)
	identity := func(name string) []string {
		return []string{"-ca", cert("ca"), "-cert", cert(name), "-key", cert(name + "-key")}
	}
	served := filepath.Join(t.TempDir(), "served.pem")
	harness.CopyFile(t, cert("server"), served)
	c := harness.StartConfiguredAt(t, "coordinator-1", t.TempDir(), "127.0.0.1:0", fmt.Sprintf(`
storage {
  tls {
    ca_file   = %q
    cert_file = %q
    key_file  = %q
  }
}
`, cert("ca"), cert("coordinator"), cert("coordinator-key")), fmt.Sprintf(`
  tls {
    cert_file      = %q
    key_file       = %q
    client_ca_file = %q
  }
`, served, cert("server-key"), cert("ca")))
	var node *harness.Process
	for i := range 3 {
		node = harness.StartStorage(t, fmt.Sprintf("storage-%d", i+1), t.TempDir(), append([]string{
			"-sync=false", "-join", c.GRPC,
			"-tls-cert", cert("storage"), "-tls-key", cert("storage-key"), "-tls-client-ca", cert("ca"),
		}, identity("storage")...)...)
	}
	client := func(args ...string) error {
		out, stderr, code := c.Command(append(args, identity("client")...)...)
		if code != 0 {
			return fmt.Errorf("%v: exit %d: %s%s", args, code, out, stderr)
		}
		return nil
	}
	harness.Eventually(t, harness.StartTimeout, func() error { return client("tenant", "create", "default") })
	harness.Eventually(t, harness.StartTimeout, func() error { return client("put", "k", "v", "-consistency", "all") })

	if _, stderr, code := c.Command("get", "k"); code != 1 {
		t.Errorf("a client in plain text: exit %d, %s", code, stderr)
	}
	// The server sends the reason, but may close the connection before the client reads it.
	refused := func(what, want string, command func() (string, string, int)) {
		t.Helper()
		harness.Eventually(t, harness.StartTimeout, func() error {
			_, stderr, code := command()
			if code != 1 {
				t.Fatalf("%s: exit %d, %s", what, code, stderr)
			}
			if !strings.Contains(stderr, want) {
				return fmt.Errorf("%s: %s, want %q", what, stderr, want)
			}
			return nil
		})
	}
	refused("a client without a certificate", "certificate required", func() (string, string, int) {
		return c.Command("get", "k", "-ca", cert("ca"))
	})
	// Storage nodes refuse a client's certificate. With a
	// coordinator's certificate the error would be that they serve another API.
	for name, want := range map[string]string{"client": "bad certificate", "coordinator": "unknown service"} {
		refused("the certificate "+name+" at a storage node", want, func() (string, string, int) {
			return harness.RunCommand(t, nil, append([]string{"get", "k", "-addr", node.GRPC}, identity(name)...)...)
		})
	}

	// A certificate that does not match its key is ignored. A matching pair is loaded.
	other := harness.MakeCerts(t)
	harness.CopyFile(t, other("server"), served)
	c.Cmd.Process.Signal(syscall.SIGHUP)
	harness.Eventually(t, harness.StartTimeout, c.Logged("configuration not reloaded"))
	if err := client("get", "k"); err != nil {
		t.Error(err)
	}
	harness.CopyFile(t, cert("server"), served)
	harness.Eventually(t, harness.StartTimeout, c.Logged("configuration reloaded"))
	if err := client("get", "k"); err != nil {
		t.Error(err)
	}
}

func TestOpsPortWithTLS(t *testing.T) {
	t.Parallel()
	cert := harness.MakeCerts(t)
	p := harness.StartFromText(t, fmt.Sprintf(`
data_dir = %q
server { listen = "127.0.0.1:0" }
metadata "sqlite" {}
idempotency "cluster" {}
storage { embedded = 1 }
metrics {
  listen = "127.0.0.1:0"
  tls {
    cert_file = %q
    key_file  = %q
  }
}`, t.TempDir(), cert("server"), cert("server-key")))
	for _, c := range []struct {
		flags []string
		code  int
		says  string
	}{
		{[]string{"https://" + p.Ops, "-ca", cert("ca")}, 0, "ready"},
		{[]string{"https://" + p.Ops}, 1, "certificate"},
		{[]string{"http://" + p.Ops}, 1, "give -ops https://"},
	} {
		out, said, code := harness.RunCommand(t, nil, append([]string{"health", "-timeout=1m", "-ops"}, c.flags...)...)
		if code != c.code || !strings.Contains(out+said, c.says) {
			t.Errorf("%v: exit %d: %s%s", c.flags, code, out, said)
		}
	}
	for path, want := range map[string]string{"/metrics": cert("server"), "/": "<title>PairDB"} {
		request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "https://"+p.Ops+path, nil)
		if err != nil {
			t.Fatal(err)
		}
		response, err := harness.Endpoint{T: t, CA: cert("ca")}.HTTPS(request)
		if err != nil {
			t.Fatal(err)
		}
		body, err := io.ReadAll(response.Body)
		response.Body.Close()
		if err != nil || !strings.Contains(string(body), want) {
			t.Errorf("%s lacks %q: %s, %v", path, want, response.Status, err)
		}
	}
}
