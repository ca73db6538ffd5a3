package entry

import (
	"context"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
	"github.com/pairdb/coordinator/rpc/limit"
)

// This file has what a transaction on the keys of a query (coord.TransactionRequest.Within) needs from the Gate.

// MostTransactionKeys returns how many keys a transaction of a tenant may have, if it begins now.
func (g *Gate) MostTransactionKeys(ctx context.Context, tenant string) int {
	_ = g.learnTenant(ctx, tenant) // The query reports a missing tenant later.
	timeout := time.Until(limit.Within(ctx, g.opts.WriteTimeout)).Round(time.Millisecond)
	return min(g.limiter.MostOperations(tenant, timeout), coord.MaxTransactionKeys)
}

// ClusterVersion returns the version that the cluster has now.
func (g *Gate) ClusterVersion() coord.ClusterVersion {
	if e := g.engine(); e != nil && e.Topology != nil {
		return e.Topology().ClusterVersion()
	}
	return coord.NewestClusterVersion
}

// MayUseLargeRound reports whether many keys with a prefix can probably commit in one round, as far as the cluster is
// concerned. Only speed may depend on the result.
func (g *Gate) MayUseLargeRound(tenant, prefix string) bool {
	e := g.engine()
	t, known := e.Tenants.KnownTenant(tenant)
	if !known || e.Topology == nil || g.ClusterVersion() < coord.ClusterVersion9 {
		return false
	}
	_, inOnePartition := ring.Partitioner{Tenant: tenant, Rule: t.PartitionBy}.Span(prefix)
	return inOnePartition || len(e.Topology().Nodes) <= t.ReplicationFactor
}

// IsContended reports whether requests have lately competed for the keys that their queries have found in a prefix.
func (g *Gate) IsContended(tenant, prefix string) bool {
	e := g.engine()
	return e.Hot != nil && e.Hot(tenant, prefix)
}

// follow returns Transaction.Follow for a transaction that has ended. The keys of a query differ from call to call, and
// no client knows them in advance. So their prefix stands for them.
func (g *Gate) follow(t *Transaction, keys []string) string {
	e := g.engine()
	if t.Within == nil {
		return e.Follow(t.Tenant, keys...)
	}
	if e.Conflict != nil && (t.MetRivals || (len(t.Writes) > 0 && e.Hot(t.Tenant, t.Writes[0]))) {
		e.Conflict(t.Tenant, *t.Within, false)
	}
	return e.Follow(t.Tenant, *t.Within)
}
