package verdict

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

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
type Quotas struct {
	mu      sync.Mutex
	full    map[string]int                // full has the part of each full quota, such as limit.Data, by tenant.
	changed map[string]coord.TenantRecord // changed has the new records that MeasureChanged has yet to measure.
}

// Changed drops what is known about a tenant whose record has changed, until MeasureChanged. Changed does not wait.
func (q *Quotas) Changed(r coord.TenantRecord) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.changed == nil {
		q.changed = map[string]coord.TenantRecord{}
	}
	q.changed[r.ID] = r
	delete(q.full, r.ID)
}

// Measure asks the nodes for the sizes of the tenants that have a quota. The previous
// result stays while the nodes do not respond.
func (q *Quotas) Measure(ctx context.Context, all []coord.TenantRecord, nodes Sizer, limiter *limit.Limiter) {
	full, err := q.findFull(ctx, all, nodes, limiter)
	if err != nil {
		return
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	for id, current := range q.changed {
		if _, found := full[id]; found && !slices.Contains(all, current) {
			delete(full, id) // The record has changed during the measurement.
		}
	}
	q.full = full
}

// MeasureChanged is like Measure, for only the tenants that were passed to Changed. Without any, it asks no node.
func (q *Quotas) MeasureChanged(ctx context.Context, nodes Sizer, limiter *limit.Limiter) {
	q.mu.Lock()
	records := slices.Collect(maps.Values(q.changed))
	q.mu.Unlock()
	full, err := q.findFull(ctx, records, nodes, limiter)
	if err != nil {
		return
	}

	q.mu.Lock()
	defer q.mu.Unlock()
	if q.full == nil {
		q.full = map[string]int{}
	}
	for _, r := range records {
		if q.changed[r.ID] != r {
			continue // The record has changed again, so the next call measures it.
		}
		delete(q.changed, r.ID)
		if part, found := full[r.ID]; found {
			q.full[r.ID] = part
		}
	}
}

// findFull returns the full part of the quota for each tenant that has one.
func (q *Quotas) findFull(
	ctx context.Context, records []coord.TenantRecord, nodes Sizer, limiter *limit.Limiter,
) (map[string]int, error) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	var tenants []coord.Tenant
	for _, r := range records {
		if !r.Deleted && limiter.InForce(r.Limits).StoredBytes != coord.NoLimit {
			tenants = append(tenants, r.Tenant())
		}
	}

	// While keys move, a node visits all tenants between the lowest id of a call and the highest.
	slices.SortFunc(tenants, func(a, b coord.Tenant) int { return strings.Compare(a.ID, b.ID) })
	full := map[string]int{}
	for some := range slices.Chunk(tenants, coord.MaxSizes) {
		sizes, err := nodes.StoredSizes(ctx, some)
		if err != nil {
			return nil, err
		}
		for i, t := range some {
			part := limiter.FullPart(&t, sizes.Usage[i])
			if sizes.Usage[i].Live < 0 {
				part = q.lastFull(t.ID) // The replicas of this tenant do not respond.
			}
			if part >= 0 {
				full[t.ID] = part
			}
		}
	}
	return full, nil
}

// lastFull returns the part of a tenant's quota that was last found full, or -1.
func (q *Quotas) lastFull(id string) int {
	q.mu.Lock()
	defer q.mu.Unlock()
	if part, found := q.full[id]; found {
		return part
	}
	return -1
}

// list returns the tenants that are known to be at their quota.
func (q *Quotas) list() (full FullQuotas) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, id := range slices.Sorted(maps.Keys(q.full)) {
		if q.full[id] == limit.Data {
			full.Data = append(full.Data, id)
		} else {
			full.Records = append(full.Records, id)
		}
	}
	return full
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
