//go:build ci || soak

package scenarios

import (
	"bufio"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/ops/test/internal/drivers"
	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

// nginxFrame has only TLS and what keeps instances apart. Limits, buffers, timeouts and retries are the defaults.
const nginxFrame = `daemon off; master_process off; pid pid; events {}
http {
access_log off; client_body_temp_path temp; proxy_temp_path temp;
fastcgi_temp_path temp; uwsgi_temp_path temp; scgi_temp_path temp;
ssl_certificate %s; ssl_certificate_key %s;
%s}`

// startNginx returns an address for each upstream, which is the content of such a block.
func startNginx(t *testing.T, c *harness.Cluster, upstreams ...string) (addresses []string) {
	program, err := exec.LookPath("nginx")
	if err != nil {
		program, err = exec.LookPath("/usr/sbin/nginx")
	}
	drivers.Need(t, "nginx", err)
	var servers strings.Builder
	for i, upstream := range upstreams {
		addresses = append(addresses, harness.FreeAddress(t))
		fmt.Fprintf(&servers, "upstream u%d { %s }\n", i, upstream)
		fmt.Fprintf(&servers, "server { listen %s ssl; location / { proxy_pass https://u%d; } }\n", addresses[i], i)
	}
	dir := t.TempDir()
	config := fmt.Appendf(nil, nginxFrame, c.PEM("host"), c.PEM("host-key"), &servers)
	must.Succeed(t, os.WriteFile(filepath.Join(dir, "nginx.conf"), config, 0o600))
	cmd := exec.CommandContext(t.Context(), program, "-p", dir, "-c", "nginx.conf", "-e", "stderr")
	cmd.Stderr = t.Output()
	must.Succeed(t, cmd.Start())
	t.Cleanup(func() { cmd.Wait() })
	harness.Eventually(t, timeout, func() error {
		_, err := os.Stat(filepath.Join(dir, "pid")) // nginx writes this file once it listens.
		return err
	})
	return addresses
}

// overHTTP returns the drivers of the HTTP clients. Package proxies tests the Go client.
func overHTTP(clients []*driver) []*driver {
	return slices.DeleteFunc(slices.Clone(clients), func(d *driver) bool { return d.grpc })
}

// useNginx puts nginx before each link. If a connection breaks, nginx repeats a request on the other link.
func (g *group) useNginx(t *testing.T) {
	const upstream = "server %s max_fails=0; server %s max_fails=0 backup;" // The default pauses 10 s after a fault.
	for _, s := range g.sessions {
		a, b := s.links[0].Address, s.links[1].Address
		s.addresses = startNginx(t, g.cluster, fmt.Sprintf(upstream, a, b), fmt.Sprintf(upstream, b, a))
		s.reconnect(t)
	}
}

// The result of a gathered call passes nginx while another call of the request is blocked.
func resultsStream(t *testing.T, c *harness.Cluster) {
	front := startNginx(t, c, "server "+c.Coordinators[0].HTTP+";")
	const calls = `{"calls":[{"op":"get","key":"warm","consistency":"all"},{"op":"unknown"}]}`
	// The blocked call succeeds only if the other result arrives before its deadline, which a busy machine may miss.
	harness.Eventually(t, timeout, func() error {
		url := "https://" + front[0] + "/v1/tenants/default/batch/calls"
		request, err := http.NewRequestWithContext(t.Context(), http.MethodPost, url, strings.NewReader(calls))
		must.Succeed(t, err)
		c.Nodes[0].Pause()
		response, err := c.HTTPS(request)
		must.Succeed(t, err)
		defer response.Body.Close()
		lines := bufio.NewScanner(response.Body)
		lines.Scan()
		c.Nodes[0].Resume()
		if !lines.Scan() || !strings.HasPrefix(lines.Text(), `{"index":0,"version"`) {
			return fmt.Errorf("%s, with the second line %s", response.Status, lines.Text())
		}
		return nil
	})
}
