package cluster

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// storeLink is a coordinator's connection to a store.
type storeLink struct {
	owner       *process
	route       *Route
	unavailable error // the store's kind of error
}

// Close leaves the store open, because other coordinators share it.
func (storeLink) Close() error { return nil }

// exec carries a request to the store, and its response back.
func (l storeLink) exec(ctx context.Context, serve func(context.Context) error) error {
	err := fmt.Errorf("%w: no response", l.unavailable)
	l.owner.run(ctx, func(ctx context.Context) {
		if ctx.Err() != nil || !l.route.carry(ctx, request) {
			return
		}
		result := serve(context.WithoutCancel(ctx))
		if l.route.carry(ctx, response) && ctx.Err() == nil {
			err = result
		}
	})
	return err
}

// query is exec for a request with a result.
func query[T any](ctx context.Context, l storeLink, serve func(context.Context) (T, error)) (T, error) {
	var none, result T
	if err := l.exec(ctx, func(ctx context.Context) (err error) {
		result, err = serve(ctx)
		return err
	}); err != nil {
		return none, err
	}
	return result, nil
}

type metadataLink struct {
	storeLink
	store coord.Metadata
}

// AcquireIdentity always gets its response, because the lock would otherwise stay taken.
func (l metadataLink) AcquireIdentity(ctx context.Context, nodeID string) (coord.Identity, error) {
	if !l.route.carry(ctx, response) {
		return coord.Identity{}, fmt.Errorf("%w: no response", l.unavailable)
	}
	return l.store.AcquireIdentity(ctx, nodeID)
}

func (l metadataLink) NewerTopology(ctx context.Context, version uint64) (coord.Topology, bool, error) {
	newer := false
	t, err := query(ctx, l.storeLink, func(ctx context.Context) (t coord.Topology, err error) {
		t, newer, err = l.store.NewerTopology(ctx, version)
		return t, err
	})
	return t, newer && err == nil, err
}

func (l metadataLink) Tenant(ctx context.Context, id string) (coord.Tenant, error) {
	return query(ctx, l.storeLink, func(ctx context.Context) (coord.Tenant, error) {
		return l.store.Tenant(ctx, id)
	})
}

func (l metadataLink) CreateTenant(ctx context.Context, spec coord.TenantSpec, epoch uint64) (coord.Tenant, error) {
	return query(ctx, l.storeLink, func(ctx context.Context) (coord.Tenant, error) {
		return l.store.CreateTenant(ctx, spec, epoch)
	})
}

func (l metadataLink) SetTenantLimits(ctx context.Context, id string, change coord.LimitsChange) (coord.Tenant, error) {
	return query(ctx, l.storeLink, func(ctx context.Context) (coord.Tenant, error) {
		return l.store.SetTenantLimits(ctx, id, change)
	})
}

func (l metadataLink) SetTenant(ctx context.Context, id string, change coord.SettingsChange) (coord.Tenant, error) {
	return query(ctx, l.storeLink, func(ctx context.Context) (coord.Tenant, error) {
		return l.store.SetTenant(ctx, id, change)
	})
}

func (l metadataLink) DeleteTenant(ctx context.Context, id string) error {
	return l.exec(ctx, func(ctx context.Context) error { return l.store.DeleteTenant(ctx, id) })
}

func (l metadataLink) DeletedKeyspaces(ctx context.Context, after string, limit int) ([]string, error) {
	return query(ctx, l.storeLink, func(ctx context.Context) ([]string, error) {
		return l.store.DeletedKeyspaces(ctx, after, limit)
	})
}

func (l metadataLink) ForgetKeyspace(ctx context.Context, keyspace string) error {
	return l.exec(ctx, func(ctx context.Context) error { return l.store.ForgetKeyspace(ctx, keyspace) })
}

func (l metadataLink) Tenants(ctx context.Context, after string, limit int) ([]coord.Tenant, error) {
	return query(ctx, l.storeLink, func(ctx context.Context) ([]coord.Tenant, error) {
		return l.store.Tenants(ctx, after, limit)
	})
}

func (l metadataLink) ReplicationFactors(ctx context.Context) ([]int, error) {
	return query(ctx, l.storeLink, l.store.ReplicationFactors)
}

func (l metadataLink) Topology(ctx context.Context) (coord.Topology, error) {
	return query(ctx, l.storeLink, l.store.Topology)
}

func (l metadataLink) SetTopology(ctx context.Context, step coord.TopologyStep) error {
	return l.exec(ctx, func(ctx context.Context) error {
		before, err := l.store.Topology(ctx)
		if err == nil {
			err = l.store.SetTopology(ctx, step)
		}
		beginsOrEndsDrain := step.Next.Current() == nil && (before.DrainsPromises() || step.Next.DrainsPromises())
		if err == nil && before.Epoch != step.Next.Epoch && !beginsOrEndsDrain {
			l.route.cluster.storing(stepTo(&step.Next), l.route)
		}
		return err
	})
}

func (l metadataLink) TenantRecords(ctx context.Context, from string, limit int) ([]coord.TenantRecord, error) {
	return query(ctx, l.storeLink, func(ctx context.Context) ([]coord.TenantRecord, error) {
		return l.store.TenantRecords(ctx, from, limit)
	})
}

func (l metadataLink) ChangedRecords(ctx context.Context, since coord.ChangePosition) (coord.RecordChanges, error) {
	return query(ctx, l.storeLink, func(ctx context.Context) (coord.RecordChanges, error) {
		return l.store.ChangedRecords(ctx, since)
	})
}

func (l metadataLink) CommitTenant(ctx context.Context, r coord.TenantRecord) error {
	return l.exec(ctx, func(ctx context.Context) error { return l.store.CommitTenant(ctx, r) })
}

func (l metadataLink) Revoke(ctx context.Context, r coord.Revocation) error {
	return l.exec(ctx, func(ctx context.Context) error { return l.store.Revoke(ctx, r) })
}

func (l metadataLink) Restore(ctx context.Context, r coord.Restoration) error {
	return l.exec(ctx, func(ctx context.Context) error { return l.store.Restore(ctx, r) })
}

func (l metadataLink) Checkpoint(ctx context.Context, name string) ([]byte, error) {
	return query(ctx, l.storeLink, func(ctx context.Context) ([]byte, error) {
		return l.store.Checkpoint(ctx, name)
	})
}

func (l metadataLink) SaveCheckpoint(ctx context.Context, name string, data []byte) error {
	return l.exec(ctx, func(ctx context.Context) error {
		if strings.HasPrefix(name, "migration") {
			l.route.cluster.storing(MigrationCheckpoints, l.route)
		}
		return l.store.SaveCheckpoint(ctx, name, data)
	})
}

func (l metadataLink) AcquireLease(ctx context.Context, name, holder string, ttl time.Duration) (bool, error) {
	return query(ctx, l.storeLink, func(ctx context.Context) (bool, error) {
		return l.store.AcquireLease(ctx, name, holder, ttl)
	})
}

func (l metadataLink) ReleaseLease(ctx context.Context, name, holder string) error {
	return l.exec(ctx, func(ctx context.Context) error { return l.store.ReleaseLease(ctx, name, holder) })
}

func (l metadataLink) Announce(ctx context.Context, self coord.RunningCoordinator, ttl time.Duration) error {
	return l.exec(ctx, func(ctx context.Context) error { return l.store.Announce(ctx, self, ttl) })
}

func (l metadataLink) Coordinators(ctx context.Context) ([]coord.RunningCoordinator, error) {
	return query(ctx, l.storeLink, l.store.Coordinators)
}

func (l metadataLink) Ping(ctx context.Context) error { return l.exec(ctx, l.store.Ping) }

type hintsLink struct {
	storeLink
	store coord.BacklogStore
}

func (l hintsLink) MarkDirty(ctx context.Context, node string, ranges []uint16) error {
	return l.exec(ctx, func(ctx context.Context) error { return l.store.MarkDirty(ctx, node, ranges) })
}

func (l hintsLink) DirtyRanges(ctx context.Context, node string) ([]uint16, error) {
	return query(ctx, l.storeLink, func(ctx context.Context) ([]uint16, error) {
		return l.store.DirtyRanges(ctx, node)
	})
}

func (l hintsLink) MarkClean(ctx context.Context, node string, ranges []uint16) error {
	return l.exec(ctx, func(ctx context.Context) error { return l.store.MarkClean(ctx, node, ranges) })
}

func (l hintsLink) Backlogs(ctx context.Context) ([]coord.HintBacklog, error) {
	return query(ctx, l.storeLink, l.store.Backlogs)
}

type responsesLink struct {
	storeLink
	store coord.Responses
}

func (l responsesLink) Get(ctx context.Context, names []string) ([][]byte, error) {
	return query(ctx, l.storeLink, func(ctx context.Context) ([][]byte, error) { return l.store.Get(ctx, names) })
}

func (l responsesLink) Put(ctx context.Context, entries []coord.ResponseEntry) error {
	return l.exec(ctx, func(ctx context.Context) error { return l.store.Put(ctx, entries) })
}

func (l responsesLink) Ping(ctx context.Context) error { return l.exec(ctx, l.store.Ping) }

type idempotencyLink struct {
	storeLink
	store func() coord.Idempotency
}

func (l idempotencyLink) Reserve(
	ctx context.Context, key coord.IdempotentRequest, fp coord.Fingerprint, attempt coord.AttemptID,
	lease time.Duration,
) (coord.IdempotencyRecord, error) {
	return query(ctx, l.storeLink, func(ctx context.Context) (coord.IdempotencyRecord, error) {
		return l.store().Reserve(ctx, key, fp, attempt, lease)
	})
}

func (l idempotencyLink) AssignVersion(
	ctx context.Context, key coord.IdempotentRequest, fp coord.Fingerprint, attempt coord.AttemptID,
	version coord.Head, answer []byte,
) (coord.IdempotencyRecord, error) {
	return query(ctx, l.storeLink, func(ctx context.Context) (coord.IdempotencyRecord, error) {
		return l.store().AssignVersion(ctx, key, fp, attempt, version, answer)
	})
}

func (l idempotencyLink) Complete(
	ctx context.Context, key coord.IdempotentRequest, version coord.Head, level coord.Level,
) error {
	return l.exec(ctx, func(ctx context.Context) error { return l.store().Complete(ctx, key, version, level) })
}

func (l idempotencyLink) Release(ctx context.Context, key coord.IdempotentRequest, attempt coord.AttemptID) error {
	return l.exec(ctx, func(ctx context.Context) error { return l.store().Release(ctx, key, attempt) })
}

func (l idempotencyLink) Retract(
	ctx context.Context, key coord.IdempotentRequest, attempt coord.AttemptID, version coord.Head,
) error {
	return l.exec(ctx, func(ctx context.Context) error { return l.store().Retract(ctx, key, attempt, version) })
}

func (l idempotencyLink) Ping(ctx context.Context) error { return l.exec(ctx, l.store().Ping) }
