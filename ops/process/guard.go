package process

import (
	"context"
	"fmt"
	"net"
	"time"

	"github.com/hashicorp/go-hclog"
	"google.golang.org/grpc/credentials"

	"github.com/pairdb/coordinator/ops/config"
	"github.com/pairdb/coordinator/ops/internal/certs"
	"github.com/pairdb/coordinator/ops/internal/telemetry/logging"
	"github.com/pairdb/coordinator/rpc/auth"
)

// guard holds the certificates and keys that protect a process, and reloads a file when the file changes.
// Fields that are not configured are nil.
type guard struct {
	Clients credentials.TransportCredentials // Clients secures incoming gRPC connections.
	Storage credentials.TransportCredentials // Storage secures connections to storage nodes.
	Node    credentials.TransportCredentials // Node secures incoming connections to the storage node of -storage-node.
	Redis   func(net.Conn) net.Conn          // Redis secures connections from Redis clients.
	HTTP    func(net.Conn) net.Conn          // HTTP secures connections to the HTTP API.
	Ops     func(net.Conn) net.Conn          // Ops secures connections to the ops port.
	Traces  credentials.TransportCredentials // Traces secures connections to the trace collector.
	// DialRedis connects with TLS to the Redis servers that store idempotency records, by the name of their block.
	DialRedis map[string]func(ctx context.Context, network, address string) (net.Conn, error)

	// Tokens verifies bearer tokens.
	Tokens *auth.Verifier
	// Providers fetch the keys of identity providers for Tokens.
	Providers providers
	// Audit is the file of the audit log, if the configuration names one.
	Audit *logging.AuditFile

	watcher certs.Watcher
	// certificates are all certificates that the process uses, including files that other code loads, as for Postgres.
	certificates []interface {
		Expiries(time.Time) []certs.Expiry
	}
}

// openGuard reads the files that cfg names.
func openGuard(cfg *config.Config, log hclog.Logger) (_ *guard, err error) {
	g := newGuard(log)
	if t := cfg.Server.TLS; t != nil {
		if g.Clients, err = g.server("server.tls", *t); err != nil {
			return nil, err
		}
	}
	for _, l := range []struct {
		name   string
		tls    *certs.Files
		secure *func(net.Conn) net.Conn
	}{
		{"redis.tls", cfg.Redis.TLS, &g.Redis}, {"http.tls", cfg.HTTP.TLS, &g.HTTP},
		{"metrics.tls", cfg.Metrics.TLS, &g.Ops},
	} {
		if l.tls == nil {
			continue
		}
		c, err := g.server(l.name, *l.tls)
		if err != nil {
			return nil, err
		}
		*l.secure = c.Secure
	}
	if cfg.StorageTLS != nil {
		if g.Storage, err = g.client("storage.tls", *cfg.StorageTLS); err != nil {
			return nil, err
		}
	}
	if n := cfg.OwnNode; n != nil && n.TLS.Cert != "" {
		if g.Node, err = g.server("storage.tls of the storage node", n.TLS); err != nil {
			return nil, err
		}
	}
	g.DialRedis = map[string]func(context.Context, string, string) (net.Conn, error){}
	for kind, store := range cfg.Idempotency.Blocks() {
		if t := store.RedisTLS; t != nil {
			c, err := g.client(kind+".tls", *t)
			if err != nil {
				return nil, err
			}
			g.DialRedis[kind] = c.DialTLS
		}
	}
	if p := cfg.Metadata.Postgres; p != nil {
		g.certificates = append(g.certificates, p.TLS())
	}
	if t := cfg.Tracing; t != nil && !t.Insecure {
		if g.Traces, err = g.client("tracing.tls", t.TLS); err != nil {
			return nil, err
		}
	}
	if cfg.Auth != nil {
		if err := g.openTokens(cfg, log); err != nil {
			return nil, err
		}
	}
	if cfg.AuditFile != "" {
		if g.Audit, err = watched(g, "audit", logging.OpenAudit, cfg.AuditFile); err != nil {
			return nil, err
		}
	}
	return g, nil
}

// expiries returns when the certificates expire, by file.
func (g *guard) expiries() map[string]certs.Expiry {
	all := map[string]certs.Expiry{}
	for _, source := range g.certificates {
		for _, e := range source.Expiries(time.Now()) {
			// Two components have different certificates from one file if only one has reloaded it.
			if other, ok := all[e.File]; !ok || e.Expires.Before(other.Expires) {
				all[e.File] = e
			}
		}
	}
	return all
}

// terms is expiries for the metrics.
func (g *guard) terms() map[string]auth.Term {
	terms := map[string]auth.Term{}
	for file, e := range g.expiries() {
		terms[file] = e.Term
	}
	return terms
}

// openStorageGuard reads the certificates of a storage node. traces is nil without tracing.
func openStorageGuard(files certs.Files, traces *config.Tracing, log hclog.Logger) (_ *guard, err error) {
	g := newGuard(log)
	if traces != nil && !traces.Insecure {
		if g.Traces, err = g.client("-trace-ca", traces.TLS); err != nil {
			return nil, err
		}
	}
	if files.Cert == "" {
		return g, nil
	}
	if g.Clients, err = g.server("-tls-cert, -tls-key, -tls-client-ca", files); err != nil {
		return nil, err
	}
	return g, nil
}

func newGuard(log hclog.Logger) *guard {
	return &guard{watcher: certs.Watcher{
		Loaded: func(what string) { log.Info("configuration reloaded", "what", what) },
		Failed: func(what string, err error) {
			log.Error("configuration not reloaded; the previous one stays in use", "what", what, "error", err)
		},
	}}
}

func (g *guard) server(what string, files certs.Files) (*certs.Credentials, error) {
	return g.credentials(what, certs.NewServer, files)
}

func (g *guard) client(what string, files certs.Files) (*certs.Credentials, error) {
	return g.credentials(what, certs.NewClient, files)
}

func (g *guard) credentials(
	what string, open func(certs.Files) (*certs.Credentials, error), files certs.Files,
) (*certs.Credentials, error) {
	c, err := watched(g, what, open, files)
	if err == nil {
		g.certificates = append(g.certificates, c)
	}
	return c, err
}

// watched calls the given function, and registers the result to be reloaded when the underlying files change.
func watched[O any, R certs.Reloader](g *guard, what string, open func(O) (R, error), options O) (R, error) {
	r, err := open(options)
	if err != nil {
		return r, fmt.Errorf("%s: %w", what, err)
	}
	g.watcher.Add(what, r)
	return r, nil
}
