//go:build ci || soak

package commands

import (
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
)

// Processes do not start at addresses that others can reach without protection.
func TestExposedProcessesDoNotStart(t *testing.T) {
	t.Parallel()
	file := harness.Configuration(t, "coordinator-1", t.TempDir(), "0.0.0.0:0", "")
	node := []string{"storage", "-id", "storage-1", "-data", t.TempDir()}
	for want, args := range map[string][]string{
		file + ":5,12-23: Missing server { tls { ... } } and auth { ... }": {"-config", file},
		file + ":5,12-23: Missing server { tls { ... } }":                  {"validate", file},
		"flag -listen: Missing server { tls { ... } } and auth { ... }":    {"-dev", "-listen", "0.0.0.0:0"},
		"-tls-client-ca, or allow everyone":                                append(node, "-listen", "0.0.0.0:0"),
		"-pprof needs a loopback address": append(node, "-listen", "127.0.0.1:0",
			"-ops-listen", ":0", "-pprof"),
	} {
		_, stderr, code := harness.RunCommand(t, nil, args...)
		if code != 1 || !strings.Contains(stderr, want) || !strings.Contains(stderr, "insecure") {
			t.Errorf("%v: exit %d, %s; want %s", args, code, stderr, want)
		}
	}
	for want, p := range map[string]*harness.Process{
		"insecure = true": harness.StartConfiguredAt(t, "coordinator-1", t.TempDir(), "0.0.0.0:0", "insecure = true"),
		"-insecure":       harness.Start(t, harness.ServingLine, append(node, "-listen", "0.0.0.0:0", "-insecure")...),
	} {
		if err := p.Logged(want)(); err != nil {
			t.Error(err)
		}
	}
}

// Health and metrics are public. The console and profiles show more, so others
// need a token for them.
func TestOpsAddressThatOthersReach(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	token, stderr, code := harness.RunCommand(t, nil, "token", "-dev", dir, "-role", "admin")
	_, auth, ok := strings.Cut(stderr, "in the configuration:\n")
	if code != 0 || !ok {
		t.Fatalf("token: exit %d, %s", code, stderr)
	}
	for _, c := range []struct {
		listen, extra, token string
		console, profiles    int
	}{
		{"0.0.0.0:0", "", "", http.StatusForbidden, http.StatusForbidden},
		{"127.0.0.1:0", "", "", http.StatusOK, http.StatusOK},
		{"0.0.0.0:0", "insecure = true", "", http.StatusOK, http.StatusOK},
		{"0.0.0.0:0", auth, "", http.StatusUnauthorized, http.StatusUnauthorized},
		{"0.0.0.0:0", auth, token, http.StatusOK, http.StatusOK},
	} {
		p := harness.StartFromText(t, fmt.Sprintf(`
data_dir = %q
server { listen = "127.0.0.1:0" }
metadata "sqlite" {}
idempotency "badger" {}
metrics {
  listen = %q
  pprof  = true
}
%s`, t.TempDir(), c.listen, c.extra))
		_, port, err := net.SplitHostPort(p.Ops)
		if err != nil {
			t.Fatal(err)
		}
		for path, want := range map[string]int{
			"/health/ready":        http.StatusOK,
			"/metrics":             http.StatusOK,
			"/console/events":      c.console,
			"/debug/pprof/cmdline": c.profiles,
		} {
			request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://127.0.0.1:"+port+path, nil)
			if err != nil {
				t.Fatal(err)
			}
			request.Header.Set("Authorization", "Bearer "+strings.TrimSpace(c.token))
			response, err := http.DefaultClient.Do(request) // not httpGet: events do not end
			if err != nil {
				t.Fatal(err)
			}
			response.Body.Close()
			if response.StatusCode != want {
				t.Errorf("%s at %s with %q: %s, want %d", path, c.listen, c.extra, response.Status, want)
			}
		}
	}
}
