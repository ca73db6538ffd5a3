package process

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/internal/certs"
	"github.com/pairdb/coordinator/ops/internal/verdict"
	"github.com/pairdb/coordinator/rpc/auth"
	"github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/limit"
	"github.com/pairdb/coordinator/rpc/storage"
)

// judge diagnoses the cluster's health as this coordinator sees it, and is safe for concurrent use.
type judge struct {
	verdict.Observer
	engine  atomic.Pointer[engine.Coordinator] // engine is nil until an engine has started.
	limiter *limit.Limiter
}

// verdict diagnoses the cluster's health from the last known states of the storage nodes.
func (j *judge) verdict() verdict.Verdict { return verdict.Judge(j.knownFacts()) }

func (j *judge) knownFacts() verdict.Facts {
	if e := j.engine.Load(); e != nil {
		return j.Facts(e, nil)
	}
	return j.Facts(nil, nil)
}

// publicVerdict is the verdict for the health check, which needs no token even if all else does.
func (j *judge) publicVerdict(hidesTenants bool) verdict.Verdict {
	if !hidesTenants {
		return j.verdict()
	}
	return verdict.Judge(j.knownFacts().WithoutTenants())
}

// status returns a diagnosis of the cluster's health and the stores' state, for clients. The engine must have started.
func (j *judge) status(nodes []coord.NodeState) (_ *coordinatorpb.Verdict, stores []*coordinatorpb.StoreStatus) {
	j.measureQuotas(context.Background())
	f := j.Facts(j.engine.Load(), nodes)
	for _, d := range f.Dependencies {
		stores = append(stores, &coordinatorpb.StoreStatus{
			Name: d.Name, Product: f.Products[d.Name], Reachable: d.State == "up",
			UnavailableReason: strings.ToValidUTF8(d.Error, "\uFFFD"),
		})
	}
	return verdict.Judge(f).Message(), stores
}

func (j *judge) measureQuotas(ctx context.Context) {
	cluster := j.engine.Load().Cluster
	withQuota := cluster.Catalog().KnownQuotas
	if j.limiter.InForce(coord.TenantLimits{}).StoredBytes != coord.NoLimit {
		withQuota = cluster.Catalog().KnownTenants // The configuration gives every tenant a quota.
	}
	j.Quotas.Measure(ctx, withQuota(), cluster, j.limiter)
}

// changedQuotaPause is the time between two measurements of the tenants whose records have changed.
const changedQuotaPause = time.Second

// measureChangedQuotas keeps the verdict on changed tenants current until ctx ends. The engine must have started.
func (j *judge) measureChangedQuotas(ctx context.Context) {
	for backoff.Sleep(ctx, changedQuotaPause) {
		j.Quotas.MeasureChanged(ctx, j.engine.Load().Cluster, j.limiter)
	}
}

// outsiderCheckPause is the time between two comparisons of the topology with the nodes that the process knows.
const outsiderCheckPause = time.Second

// findOutsiders looks for storage nodes that run but are no members, until ctx ends. The engine must have started.
func (c *coordinator) findOutsiders(ctx context.Context) {
	for pause := time.Duration(0); backoff.Sleep(ctx, pause); pause = outsiderCheckPause {
		cluster := c.core.Load().engine.Cluster
		c.judge.Outsiders.Probe(ctx, &cluster.View().Topology, c.cfg.StorageNodes, cluster)
	}
}

// tenantChanged updates what the verdict and the metrics say about a tenant (see entry.Gate.ObserveTenants).
func (c *coordinator) tenantChanged(change entry.TenantChange) {
	c.judge.Quotas.Changed(change.TenantRecord)
	if change.Reset {
		c.metrics.ResetTenant(change.ID, !change.Deleted)
	}
}

// keepInspecting tries new connections and measures the quotas until the process closes, and logs each latent
// problem once. The engine must have started.
func (c *coordinator) keepInspecting() {
	c.background(func(ctx context.Context) {
		var logged []verdict.Finding
		for pause := time.Duration(0); backoff.Sleep(ctx, pause); {
			k := c.core.Load()
			pause = c.judge.Prober.Round(ctx, k.peers(ctx, c.guard))
			c.judge.measureQuotas(ctx)
			if ctx.Err() != nil {
				return
			}
			found := verdict.Latent(c.judge.Facts(k.engine, nil))
			for _, f := range found {
				if !slices.ContainsFunc(logged, func(old verdict.Finding) bool { return old.What == f.What }) {
					c.log.Warn(f.What, "means", f.Means, "remedy", f.Do)
				}
			}
			logged = found
		}
	})
}

// peers returns the stores and the responding storage nodes that are in other processes, or reached like those.
func (k *core) peers(ctx context.Context, g *guard) (peers []verdict.Peer) {
	addStore := func(name string, store any) {
		if remote, ok := store.(interface{ TryConnection(context.Context) error }); ok {
			connect := func(ctx context.Context) (auth.Term, error) { return auth.Term{}, remote.TryConnection(ctx) }
			peers = append(peers, verdict.Peer{Store: name, Connect: connect})
		}
	}
	addStore("metadata", k.stores.Metadata)
	addStore("idempotency", k.stores.Responses)
	for _, n := range k.engine.Status(ctx).Nodes {
		if k.nodes[n.ID] == nil && n.Unavailable == nil {
			options := storage.Options{Address: n.Address(), NodeID: n.ID, TLS: g.Storage}
			connect := func(ctx context.Context) (auth.Term, error) { return storage.TryConnection(ctx, options) }
			peers = append(peers, verdict.Peer{Node: n.ID, Connect: connect})
		}
	}
	return peers
}

// files describes the certificates in use, and the files and key sets that could not be loaded.
func (c *coordinator) files() verdict.Files {
	files := verdict.Files{Unusable: c.guard.watcher.Failures(), MissingKeySets: c.guard.Providers.missing()}
	listeners := []*certs.Files{c.cfg.Server.TLS, c.cfg.HTTP.TLS, c.cfg.Redis.TLS}
	expiries := c.guard.expiries()
	for _, name := range slices.Sorted(maps.Keys(expiries)) {
		uses := func(f *certs.Files) bool { return f != nil && (f.Cert == name || f.CA == name) }
		files.Certificates = append(files.Certificates, verdict.Certificate{
			Name: name, Term: expiries[name].Term, Authority: expiries[name].Authority,
			Clients: slices.ContainsFunc(listeners, uses),
		})
	}
	return files
}
