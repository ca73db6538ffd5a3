package schematest

import (
	"errors"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/guard"
)

// tenantStates checks that a tenant from before the column gets a state, which every kind of statement keeps.
func tenantStates(f fixture) {
	ctx := f.Context()
	f.must(f.raise(f.store, coord.ClusterVersion8-1))
	_, err := f.store.CreateTenant(ctx, coord.TenantSpec{ID: "old", ReplicationFactor: 3}, 0)
	f.must(err)
	_, err = f.store.SetTenant(ctx, "old", coord.SettingsChange{Frozen: new(true)})
	f.must(err)

	f.must(f.raise(f.store, coord.ClusterVersion8))
	want := coord.TenantState{Closed: true, Restore: coord.RestoreState{Restoring: "b1"}}
	_, err = f.store.CreateTenant(ctx, coord.TenantSpec{ID: "new", ReplicationFactor: 3, State: want}, 0)
	f.must(err)
	f.wantState("new", want)

	want.Undone[0] = coord.UndonePeriod{From: 1, To: 2, Until: 3}
	var changed coord.Tenant
	changes := []coord.StateChange{{Closed: new(true)}, {Restore: &want.Restore}, {Undone: &want.Undone[0]}}
	for _, change := range changes {
		changed, err = f.store.SetTenant(ctx, "old", coord.SettingsChange{StateChange: change})
		f.must(err)
	}
	opening := coord.SettingsChange{StateChange: coord.StateChange{Closed: new(false)}}
	_, err = f.store.SetTenant(guard.With(ctx, guard.Keyspace("other")), "old", opening)
	if !errors.Is(err, coord.ErrTenantNotFound) {
		f.Fatalf("got %v, want that a change for another keyspace finds no tenant", err)
	}
	f.wantState("old", want)

	topology, err := f.store.Topology(ctx)
	f.must(err)
	f.want("DELETE FROM tenants WHERE id = 'old'", true)
	topology.Version++
	f.must(f.store.Restore(ctx, coord.Restoration{
		Replaces: topology.Version - 1, Topology: topology, Tenants: []coord.TenantRecord{changed.Record()},
	}))
	f.wantState("old", want)
}

func (f fixture) wantState(id string, want coord.TenantState) {
	f.Helper()
	read, readErr := f.store.Tenant(f.Context(), id)
	records, listErr := f.store.TenantRecords(f.Context(), id, 1)
	f.must(errors.Join(readErr, listErr))
	if read.TenantState != want || records[0].State != want {
		f.Fatalf("got %+v and %+v, want the state %+v", read, records, want)
	}
}
