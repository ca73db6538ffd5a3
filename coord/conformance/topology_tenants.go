package conformance

import (
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
)

func leastReplicas(t *testing.T, m *metadataTest) {
	a := m.open(t)
	b := m.open(t)
	try := func(least int) error {
		next := mustTopology(t, m, b)
		next.Version++
		return b.SetTopology(m.ctx, coord.TopologyStep{
			Next:          next,
			LeastReplicas: least,
			Resize:        &coord.Resize{Tenant: "five", Keyspace: "five", ReplicationFactor: 5},
		})
	}
	if err := try(math.MaxInt32); err != nil {
		t.Errorf("without a tenant no condition can fail: %v", err)
	}
	mustCreate(t, m, a, "five", 5)
	mustCreate(t, m, a, "three", 3)
	for _, test := range []struct {
		least int
		holds bool
	}{{0, true}, {-1, true}, {1, true}, {3, true}, {4, false}, {5, false}, {6, false}} {
		before := mustTopology(t, m, a)
		five, err := a.Tenant(m.ctx, "five")
		if err != nil {
			t.Fatal(err)
		}
		err = try(test.least)
		if test.holds {
			if err != nil {
				t.Errorf("at least %d replicas: %v", test.least, err)
			}
			continue
		}
		wantErr(t, fmt.Sprintf("at least %d replicas", test.least), err, coord.ErrMigrationConflict)
		wantTopology(t, m, "after a step whose condition does not hold", before, a, b)
		wantTenant(t, m, five, a, b)
	}
	// A resize in the same step does not satisfy the condition.
	next := mustTopology(t, m, a)
	next.Version++
	err := a.SetTopology(m.ctx, coord.TopologyStep{
		Next: next, LeastReplicas: 5, Resize: &coord.Resize{Tenant: "three", Keyspace: "three", ReplicationFactor: 5},
	})
	wantErr(t, "at least 5 replicas, with a resize of the tenant with 3", err, coord.ErrMigrationConflict)
	if err := a.DeleteTenant(m.ctx, "three"); err != nil {
		t.Fatal(err)
	}
	if err := try(5); err != nil {
		t.Errorf("at least 5 replicas, after the tenant with 3 was deleted: %v", err)
	}
}

// leastReplicasConcurrently creates tenants that break the condition of a step
// while the step is taken. Either the tenant is created first and the step
// fails, or it is created after the step.
func leastReplicasConcurrently(t *testing.T, m *metadataTest) {
	handles := []coord.Metadata{m.open(t), m.open(t)}
	const creators = 4
	for round := range uint64(15) {
		before := 0
		created := make([]coord.Tenant, creators)
		errs := concurrently(1+creators, func(i int) (err error) {
			if i < creators {
				created[i], err = handles[i%2].CreateTenant(m.ctx,
					coord.TenantSpec{ID: fmt.Sprintf("t%d", i), ReplicationFactor: 2}, 0)
				return err
			}
			next := coord.Topology{Version: round + 1, Epoch: round + 1}
			return handles[0].SetTopology(m.ctx, coord.TopologyStep{Next: next, LeastReplicas: 3})
		})
		for i, tenant := range created {
			if errs[i] != nil {
				t.Fatal(errs[i])
			}
			if tenant.Since == round {
				before++
			} else if tenant.Since != round+1 {
				t.Fatalf("created at epoch %d or %d: %+v", round, round+1, tenant)
			}
			if err := handles[0].DeleteTenant(m.ctx, tenant.ID); err != nil {
				t.Fatal(err)
			}
		}
		switch err := errs[creators]; {
		case err == nil && before > 0:
			t.Fatalf("round %d: %d tenants of before the step break its condition, and it was taken", round, before)
		case err != nil:
			wantErr(t, "the step", err, coord.ErrMigrationConflict)
			if before != creators {
				t.Errorf("round %d: the step failed, and %d of %d tenants are of before it", round, before, creators)
			}
			step(t, m, handles[1], nil)
		}
	}
}

func mostReplicas(t *testing.T, m *metadataTest) {
	a := m.open(t)
	b := m.open(t)
	try := func(most int) error {
		next := mustTopology(t, m, b)
		next.Version++
		return b.SetTopology(m.ctx, coord.TopologyStep{Next: next, MostReplicas: most})
	}
	if err := try(1); err != nil {
		t.Errorf("without a tenant no condition can fail: %v", err)
	}
	mustCreate(t, m, a, "one", 1)
	mustCreate(t, m, a, "three", 3)
	for _, test := range []struct {
		most  int
		holds bool
	}{{0, true}, {-1, true}, {1, false}, {2, false}, {3, true}, {math.MaxInt32, true}} {
		before := mustTopology(t, m, a)
		err := try(test.most)
		if test.holds {
			if err != nil {
				t.Errorf("at most %d replicas: %v", test.most, err)
			}
			continue
		}
		wantErr(t, fmt.Sprintf("at most %d replicas", test.most), err, coord.ErrMigrationConflict)
		wantTopology(t, m, "after a step whose condition does not hold", before, a, b)
	}
}

func createAtEpoch(t *testing.T, m *metadataTest) {
	a := m.open(t)
	b := m.open(t)
	step(t, m, a, func(s *coord.TopologyStep) { s.Next.Epoch = 5 })
	for _, epoch := range []uint64{1, 4, 6, math.MaxUint64} {
		_, err := b.CreateTenant(m.ctx, coord.TenantSpec{ID: "shop", ReplicationFactor: 3}, epoch)
		wantErr(t, fmt.Sprintf("created as of epoch %d, at 5", epoch), err, coord.ErrMigrationConflict)
		_, err = a.Tenant(m.ctx, "shop")
		wantErr(t, "it was not created", err, coord.ErrTenantNotFound)
	}
	shop, err := b.CreateTenant(m.ctx, coord.TenantSpec{ID: "shop", ReplicationFactor: 3}, 5)
	if err != nil || shop.Since != 5 {
		t.Fatalf("created as of epoch 5: %+v, %v", shop, err)
	}
	wantTenant(t, m, shop, a, b)
	_, err = a.CreateTenant(m.ctx, coord.TenantSpec{ID: "shop", ReplicationFactor: 3}, 4)
	wantErr(t, "one that exists, as of an outdated epoch", err, coord.ErrTenantExists)
}

// removalAgainstCreation removes a node, which leaves two, while tenants with
// three replicas are created. Whichever comes second must fail.
func removalAgainstCreation(t *testing.T, m *metadataTest) {
	handles := []coord.Metadata{m.open(t), m.open(t)}
	const creators = 4
	step(t, m, handles[0], nil)
	for range 15 {
		now := mustTopology(t, m, handles[0])
		errs := concurrently(1+creators, func(i int) (err error) {
			if i < creators {
				_, err = handles[i%2].CreateTenant(m.ctx,
					coord.TenantSpec{ID: fmt.Sprintf("t%d", i), ReplicationFactor: 3}, now.Epoch)
				return err
			}
			next := coord.Topology{Version: now.Version + 1, Epoch: now.Epoch + 1}
			return handles[1].SetTopology(m.ctx, coord.TopologyStep{Next: next, MostReplicas: 2})
		})
		created := 0
		for i, err := range errs[:creators] {
			if err != nil {
				wantErr(t, "a tenant", err, coord.ErrMigrationConflict)
				continue
			}
			created++
			if err := handles[0].DeleteTenant(m.ctx, fmt.Sprintf("t%d", i)); err != nil {
				t.Fatal(err)
			}
		}
		removed := errs[creators] == nil
		if !removed {
			wantErr(t, "the removal", errs[creators], coord.ErrMigrationConflict)
		}
		if removed == (created > 0) {
			t.Fatalf("removed %t, and %d of %d tenants were created", removed, created, creators)
		}
	}
}

// resizeFollower resizes a tenant that was deleted and created again in the
// meantime. The new tenant must keep its replication factor.
func resizeFollower(t *testing.T, m *metadataTest) {
	a := m.open(t)
	b := m.open(t)
	first := mustCreate(t, m, a, "shop", 3)
	if err := a.DeleteTenant(m.ctx, "shop"); err != nil {
		t.Fatal(err)
	}
	shop := mustCreate(t, m, b, "shop", 2)
	next := step(t, m, a, func(s *coord.TopologyStep) {
		s.Next.Epoch++
		s.Resize = &coord.Resize{Tenant: "shop", Keyspace: first.Keyspace, ReplicationFactor: 5}
	})
	shop.AsOf = next.Epoch
	wantTenant(t, m, shop, a, b)
	next = step(t, m, a, func(s *coord.TopologyStep) {
		s.Next.Epoch++
		s.Resize = &coord.Resize{Tenant: "shop", Keyspace: shop.Keyspace, ReplicationFactor: 5}
	})
	got, err := b.Tenant(m.ctx, "shop")
	if err != nil || got.ReplicationFactor != 5 || got.Since != next.Epoch {
		t.Errorf("resized by its own keyspace: %+v, %v", got, err)
	}
}

func resizeTenant(t *testing.T, m *metadataTest) {
	a := m.open(t)
	b := m.open(t)
	step(t, m, a, nil)
	shop := mustCreate(t, m, a, "shop", 3)
	other := mustCreate(t, m, a, "other", 3)
	for _, to := range []int{5, 2, 2} {
		next := step(t, m, b, func(s *coord.TopologyStep) {
			s.Next.Epoch += 2
			s.Resize = &coord.Resize{Tenant: "shop", Keyspace: "shop", ReplicationFactor: to}
		})
		got, err := a.Tenant(m.ctx, "shop")
		if err != nil {
			t.Fatal(err)
		}
		if got.UpdatedAt.Before(shop.UpdatedAt) || got.UpdatedAt.After(time.Now()) || got.UpdatedAt.Nanosecond() != 0 {
			t.Errorf("resized to %d: updated at %v, want a whole second between %v and now",
				to, got.UpdatedAt, shop.UpdatedAt)
		}
		shop.ReplicationFactor = to
		shop.Since = next.Epoch
		shop.AsOf = next.Epoch
		shop.UpdatedAt = got.UpdatedAt
		other.AsOf = next.Epoch
		wantTenant(t, m, shop, a, b)
		wantTenant(t, m, other, a, b)
	}
}

func resizeGoneTenant(t *testing.T, m *metadataTest) {
	a := m.open(t)
	b := m.open(t)
	shop := mustCreate(t, m, a, "shop", 3)
	if err := a.DeleteTenant(m.ctx, "shop"); err != nil {
		t.Fatal(err)
	}
	for _, id := range []string{"shop", "never"} {
		want := step(t, m, b, func(s *coord.TopologyStep) {
			s.Resize = &coord.Resize{Tenant: id, Keyspace: id, ReplicationFactor: 5}
		})
		wantTopology(t, m, "the step is taken all the same", want, a, b)
		_, err := a.Tenant(m.ctx, id)
		wantErr(t, "the tenant stays gone", err, coord.ErrTenantNotFound)
	}
	wantKeyspaces(t, m, "the keyspace stays deleted", []string{shop.Keyspace}, a, b)
}

func tenantEpochs(t *testing.T, m *metadataTest) {
	a := m.open(t)
	b := m.open(t)
	first := mustCreate(t, m, a, "first", 3)
	step(t, m, a, func(s *coord.TopologyStep) { s.Next.Epoch = 5 })
	second := mustCreate(t, m, b, "second", 3)
	if second.Since != 5 || second.AsOf != 5 {
		t.Errorf("created at epoch 5: since epoch %d, as of epoch %d", second.Since, second.AsOf)
	}
	first.AsOf = 5
	wantTenant(t, m, first, a, b)
	wantTenant(t, m, second, a, b)
	step(t, m, b, func(s *coord.TopologyStep) { s.Next.Epoch = 9 })
	first.AsOf = 9
	second.AsOf = 9
	wantTenant(t, m, first, a, b)
	wantTenant(t, m, second, a, b)
	for i, h := range []coord.Metadata{a, b} {
		tenants, err := h.Tenants(m.ctx, "", 10)
		if err != nil || len(tenants) != 2 || !sameTenant(tenants[0], first) || !sameTenant(tenants[1], second) {
			t.Errorf("handle %d lists %+v, %v; want %+v and %+v", i, tenants, err, first, second)
		}
	}
}

func replicationFactors(t *testing.T, m *metadataTest) {
	a := m.open(t)
	b := m.open(t)
	want := func(want ...int) {
		t.Helper()
		for _, h := range []coord.Metadata{a, b} {
			if got, err := h.ReplicationFactors(m.ctx); err != nil || !slices.Equal(got, want) {
				t.Errorf("replication factors: %d, %v; want %d", got, err, want)
			}
		}
	}
	want()
	mustCreate(t, m, a, "ten", 10)
	want(10)
	mustCreate(t, m, b, "three", 3)
	mustCreate(t, m, b, "another three", 3)
	want(3, 10)
	step(t, m, a, func(s *coord.TopologyStep) {
		s.Resize = &coord.Resize{Tenant: "ten", Keyspace: "ten", ReplicationFactor: 2}
	})
	want(2, 3)
	step(t, m, a, func(s *coord.TopologyStep) {
		s.Resize = &coord.Resize{Tenant: "three", Keyspace: "three", ReplicationFactor: 7}
	})
	want(2, 3, 7)
	for _, id := range []string{"another three", "ten", "three"} {
		if err := a.DeleteTenant(m.ctx, id); err != nil {
			t.Fatal(err)
		}
	}
	want()
}
