package verdict

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/limit"
)

// FullQuotas names the tenants that are at their storage quota, sorted.
type FullQuotas struct {
	Data    []string // Data names the tenants whose keys and values fill the quota.
	Records []string // Records names the tenants that have no room for leases, idempotency records or tombstones.
}

// Sizer asks the storage nodes how much tenants store.
type Sizer interface {
	StoredSizes(context.Context, []coord.Tenant) (coord.StoredSizes, error)
}

// Quotas remembers which tenants are at their quota. The zero value is ready, and safe for concurrent use.
type Quotas struct{ last atomic.Pointer[FullQuotas] }

// Measure asks the nodes for the sizes of the tenants that have a quota. The previous
// result stays while the nodes do not respond.
func (q *Quotas) Measure(ctx context.Context, all []coord.TenantRecord, nodes Sizer, limiter *limit.Limiter) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	var tenants []coord.Tenant
	for _, r := range all {
		if limiter.InForce(r.Limits).StoredBytes != coord.NoLimit {
			tenants = append(tenants, coord.Tenant{
				ID: r.ID, Keyspace: coord.TenantKeyspace(r.ID, r.Generation),
				ReplicationFactor: r.ReplicationFactor, Limits: r.Limits,
			})
		}
	}
	var full FullQuotas
	for some := range slices.Chunk(tenants, coord.MaxSizes) {
		sizes, err := nodes.StoredSizes(ctx, some)
		if err != nil {
			return
		}
		for i, t := range some {
			switch part := limiter.FullPart(&t, sizes.Usage[i]); {
			case part == limit.Data:
				full.Data = append(full.Data, t.ID)
			case part >= 0:
				full.Records = append(full.Records, t.ID)
			}
		}
	}
	slices.Sort(full.Data)
	slices.Sort(full.Records)
	q.last.Store(&full)
}

// judgeQuotas reports tenants at their quota. A quota that works as configured is no failure of the cluster.
func (j *judgement) judgeQuotas() {
	report := func(ids []string, of string, r Remedy) {
		if len(ids) > 0 {
			who := fmt.Sprintf(choose(len(ids), "Tenant %s is", "Tenants %s are"), enumerate(ids))
			j.add(Degraded, who+" at the storage quota for "+of+".",
				"Writes that exceed the quota are rejected. Other tenants are not affected.", r, ids[0])
		}
	}
	report(j.FullQuotas.Data, "keys and values", FreeQuota)
	report(j.FullQuotas.Records, "idempotency records, leases or tombstones", RaiseQuota)
}
