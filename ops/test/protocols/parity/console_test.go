package parity

import (
	"context"
	"net"
	"net/http"
	"strings"

	"google.golang.org/grpc/test/bufconn"

	"github.com/pairdb/coordinator/ops/internal/console"
	"github.com/pairdb/coordinator/ops/internal/telemetry/health"
	"github.com/pairdb/coordinator/ops/internal/telemetry/metrics"
	"github.com/pairdb/coordinator/ops/internal/verdict"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/rpc/entry/admission"
	"github.com/pairdb/coordinator/rpc/entry/web"
)

// consoleRequests starts a console, and returns a request for each route, with a name such as "GET:events".
// The console has no engine of its own, so a permitted diagnosis of a key gets the status 503.
func (s *site) consoleRequests(token string) (all []request) {
	page := console.New(console.Options{
		Metrics: metrics.New("", ""), API: s.api,
		Observer:  &verdict.Observer{Health: health.New(nil), Failed: func() uint64 { return 0 }},
		Authorize: func(role string, next http.Handler) http.Handler { return web.Operators(s.gate, role, next) },
	})
	listener := bufconn.Listen(socketBytes)
	server := &http.Server{Handler: page, ConnContext: admission.Context}
	pool := admission.New(admission.Options{Places: 100})
	go func() { _ = server.Serve(pool.Listener(closable{listener})) }()
	s.t.Cleanup(func() {
		page.Close()
		server.Close()
	})
	c := &httpClient{site: s, token: token}
	c.client.Transport = &http.Transport{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) { return listener.DialContext(ctx) },
	}
	reasons := map[int]string{400: "BROKEN", 401: "UNAUTHENTICATED", 403: "FORBIDDEN", 500: "INTERNAL"}
	bodies := map[string]string{
		"POST:v1/tenants": `{"tenant_id":"new"}`,
		"PUT:limits":      `{"concurrency":0}`,
		"POST:query":      `{"prefix":"{key...}","scan":true}`,
	}
	for _, pattern := range console.Routes() {
		method, path, _ := strings.Cut(pattern, " ")
		name := method + ":" + strings.TrimPrefix(strings.TrimPrefix(path, "/console/"), "v1/tenants/{tenant}/")
		if strings.HasSuffix(path, "keys") || strings.HasSuffix(path, "leases") {
			path += "?prefix={key...}"
		}
		if name == "POST:settings" {
			path += "?frozen=false"
		}
		all = append(all, request{name: name, send: func(keys []string, _ string) []result {
			fill := strings.NewReplacer("{tenant}", cluster.Tenant, "{key...}", keys[0]).Replace
			response, err := c.open(method, fill(path), fill(bodies[name]))
			must.Succeed(s.t, err)
			response.Body.Close()
			return []result{{reason: reasons[response.StatusCode], message: response.Status}}
		}})
	}
	return all
}
