package process

import (
	"context"
	"net"
	"net/http"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/pairdb/coordinator/ops/config"
	"github.com/pairdb/coordinator/ops/internal/opsserver"
	"github.com/pairdb/coordinator/ops/internal/telemetry/health"
	"github.com/pairdb/coordinator/ops/internal/telemetry/metrics"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/admission"
	"github.com/pairdb/coordinator/rpc/entry/rejections"
	"github.com/pairdb/coordinator/rpc/entry/web"
)

// opsShutdownTimeout limits how long a shutdown waits for health checks, scrapes and console requests.
const opsShutdownTimeout = time.Second

// serveOps starts the HTTP server for operators, with the health endpoints and the routes in o.
func (p *process) serveOps(l net.Listener, o opsserver.Options) {
	o.Live = p.health.ServeLive
	o.Panicked = p.reportPanic
	if o.Ready == nil {
		o.Ready = p.health.ServeReady
	}
	o.ErrorLog = p.log.Named("http").StandardLogger(&hclog.StandardLoggerOptions{ForceLevel: hclog.Debug})
	o.Connections = admission.New(admission.Options{
		Places: min(opsserver.MaxConnections, p.descriptors.Operators), Protocol: rejections.Ops,
		Rejections: &p.rejections, Warn: p.log.Warn,
	})
	server := opsserver.New(o)
	p.serve(func() error { return server.Serve(l) })
	p.onCloseWithin(opsShutdownTimeout, "ops server", p.graceful(server.Shutdown))
}

// opsPolicy returns the host names that the HTTP server for operators accepts. On a non-loopback address, health
// probes and metrics scrapers may use any host name.
func opsPolicy(listen, metricsPath string, hosts []string) web.Policy {
	policy := web.Policy{Hosts: hosts, Page: "/"}
	if !config.IsLoopback(listen) {
		policy.Public = []string{"/health/live", "/health/ready", metricsPath}
	}
	return policy
}

// consoleAPI returns the HTTP API for the console's data view, unless that would be a way around client certificates.
func consoleAPI(cfg *config.Config, api http.Handler) http.Handler {
	if !cfg.OpsSkipsClientCertificates() {
		return api
	}
	return forbidden("server.tls requires client certificates; set client_ca_file in metrics.tls, too")
}

// forbidden returns a handler that rejects every request for the given reason.
func forbidden(reason string) http.Handler {
	closed := &entry.Failure{Code: entry.PermissionDenied, Message: "forbidden: " + reason}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { web.RejectOperator(w, r, closed) })
}

// protect keeps certificates and keys current until the process ends.
func (p *process) protect(g *guard) {
	if g.Audit != nil {
		p.onClose("audit log", g.Audit.Close)
	}
	p.background(func(ctx context.Context) { g.watcher.Run(ctx, p.reload) })
	for _, provider := range g.Providers {
		p.background(provider.Run)
	}
}

// measureHealth adds readiness and dependencies to the metrics. The prefix is
// coordinator or storage.
func measureHealth(page *metrics.Page, h *health.Health, prefix string) {
	page.Health(prefix, func() bool { ready, _ := h.Ready(); return ready }, h.Dependencies)
}

// dependencyLog returns a callback that logs when a dependency fails, and when the dependency works again.
func dependencyLog(log hclog.Logger) func(name string, err error) {
	return func(name string, err error) {
		if err != nil {
			log.Warn("dependency does not work", "name", name, "error", err)
		} else {
			log.Info("dependency works again", "name", name)
		}
	}
}
