//go:build ci || soak

package commands

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

// Under a service name, probes and scrapes work without a setting. Everything else needs one, or a token.
func TestHostNames(t *testing.T) {
	t.Parallel()
	_, auth, _ := harness.RunCommand(t, nil, "token", "-dev", t.TempDir(), "-role", "admin")
	_, auth, _ = strings.Cut(auth, "in the configuration:\n")
	status := func(address, path string) int {
		_, port, err := net.SplitHostPort(address)
		must.Succeed(t, err)
		request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://127.0.0.1:"+port+path, nil)
		must.Succeed(t, err)
		request.Host = "pairdb.shop.svc:" + port
		response, err := http.DefaultClient.Do(request)
		must.Succeed(t, err)
		defer response.Body.Close()
		return response.StatusCode
	}
	for _, c := range []struct {
		listen, extra string
		probes, data  int
	}{
		{"127.0.0.1:0", "", 403, 403},
		{"0.0.0.0:0", "", 200, 403},
		{"0.0.0.0:0", `allowed_hosts = ["*.shop.svc"]`, 200, 200},
		{"0.0.0.0:0", auth, 200, 401},
	} {
		p := harness.StartFromText(t, fmt.Sprintf(`
data_dir = %q
insecure = true
server { listen = "127.0.0.1:0" }
metadata "sqlite" {}
idempotency "badger" {}
http { listen = %[2]q }
metrics {
  listen = %[2]q
  pprof  = true
}
%s`, t.TempDir(), c.listen, c.extra))
		for address, paths := range map[string]map[string]int{
			p.Ops: {
				"/health/live":         c.probes,
				"/metrics":             c.probes,
				"/console/events":      c.data,
				"/debug/pprof/cmdline": c.data,
			},
			p.HTTP: {"/health": c.probes, "/v1/admin/storage-nodes": c.data},
		} {
			for path, want := range paths {
				if got := status(address, path); got != want {
					t.Errorf("%s at %s with %q: %d, want %d", path, c.listen, c.extra, got, want)
				}
			}
		}
	}
	for flags, want := range map[string]int{
		"127.0.0.1:0": 403, "0.0.0.0:0": 200, "127.0.0.1:0 -allowed-hosts a,pairdb.shop.svc": 200,
	} {
		args := []string{"storage", "-id", "s", "-listen", "127.0.0.1:0", "-data", t.TempDir(), "-ops-listen"}
		node := harness.Start(t, harness.ServingLine, append(args, strings.Fields(flags)...)...)
		if got := status(node.Ops, "/metrics"); got != want {
			t.Errorf("a storage node with -ops-listen %s: %d, want %d", flags, got, want)
		}
	}
}

func TestConsoleStreamsEndWithTheirToken(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	other := t.TempDir()
	token, auth, _ := harness.RunCommand(t, nil, "token", "-dev", dir, "-role", "admin")
	_, auth, _ = strings.Cut(auth, "in the configuration:\n")
	p := harness.StartConfigured(t, "coordinator-1", t.TempDir(), "storage { embedded = 3 }\n"+auth)
	must.Succeed(t, os.WriteFile(dir+"/admin", []byte(token), 0o600))
	p.Run("tenant", "create", "shop", "-token-file", dir+"/admin")
	ctx, cancel := context.WithTimeout(t.Context(), harness.StartTimeout)
	defer cancel()
	var streams []io.Reader
	for path, body := range map[string]string{
		"GET /console/events": "", "POST /console/changes": `{"tenant":"shop","key":"k"}`,
	} {
		method, path, _ := strings.Cut(path, " ")
		request, err := http.NewRequestWithContext(ctx, method, "http://"+p.Ops+path, strings.NewReader(body))
		must.Succeed(t, err)
		request.Header.Set("Authorization", "Bearer "+strings.TrimSpace(token))
		request.Header.Set("Content-Type", "application/json")
		response, err := http.DefaultClient.Do(request)
		must.Succeed(t, err)
		defer response.Body.Close()
		if response.StatusCode != http.StatusOK {
			t.Fatalf("%s: %s", path, response.Status)
		}
		streams = append(streams, response.Body)
	}
	// The same check notices an expired token and a key that was replaced.
	harness.RunCommand(t, nil, "token", "-dev", other, "-role", "admin")
	must.Succeed(t, os.Rename(other+"/token.pem", dir+"/token.pem"))
	must.Succeed(t, p.Cmd.Process.Signal(syscall.SIGHUP))
	if _, err := io.Copy(io.Discard, io.MultiReader(streams...)); err != nil {
		t.Errorf("the streams have not ended: %v", err)
	}
}
