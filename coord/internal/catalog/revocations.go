package catalog

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// Revocations reads and adds the revocations of access tokens. They are records of the catalog, so Reader.Follow
// brings them to every coordinator. Revocations is safe for concurrent use.
type Revocations struct {
	Catalog *Catalog
	Now     func() time.Time // Now is the clock by which tokens are issued.
	// CheckClock fails if Now may be wrong.
	CheckClock func() error
}

// Revoke ends the tokens of r's subject or tenant that are issued before the next whole second, once a majority of the
// nodes knows it. An earlier r.Before stays, unless it is 0. The results are r with that second, and the time until
// then. Revoke ignores coord.MaxRevocations.
func (v Revocations) Revoke(ctx context.Context, r coord.Revocation) (coord.Revocation, time.Duration, error) {
	return v.revokeIf(ctx, r, func() error { return nil })
}

// RevokeKeyspace is like Revoke for the tenant of a keyspace, but fails with coord.ErrTenantNotFound if that tenant is
// deleted. However long the call stalls, it spares the tokens that are issued from the second after the deletion on.
func (v Revocations) RevokeKeyspace(ctx context.Context, keyspace string) (coord.Revocation, time.Duration, error) {
	id := coord.TenantOfKeyspace(keyspace)
	return v.revokeIf(ctx, coord.Revocation{Tenant: id}, func() error {
		if err := v.Catalog.Settle(ctx, id); err != nil {
			return err
		}
		if v.Catalog.KnownDeleted(keyspace) {
			return fmt.Errorf("%w: %q", coord.ErrTenantNotFound, id)
		}
		return nil
	})
}

// revokeIf stores a revocation if check succeeds. It reads the clock first, so a delay after the check does no harm.
func (v Revocations) revokeIf(
	ctx context.Context, r coord.Revocation, check func() error,
) (coord.Revocation, time.Duration, error) {
	given := r.Before
	err := v.Catalog.changeTenant(ctx, r.Record().ID, func() error {
		if err := v.CheckClock(); err != nil {
			return err
		}
		next := v.Now().Unix() + 1
		r.Before = min(cmp.Or(given, next), next)
		if err := check(); err != nil {
			return err
		}
		return v.Catalog.fence.Revoke(ctx, r)
	})
	return r, min(time.Unix(r.Before, 0).Sub(v.Now()), time.Second), err
}

// Admit fails if r would exceed coord.MaxRevocations.
func (v Revocations) Admit(r coord.Revocation) error {
	m := &v.Catalog.memory
	m.mu.Lock()
	defer m.mu.Unlock()
	if _, listed := m.index.revocations[r.Record().ID]; listed || len(m.index.revocations) < coord.MaxRevocations {
		return nil
	}

	count := 0
	for _, other := range m.index.revocations {
		if m.seen.tenants[other.Tenant].Deletions() == 0 {
			count++
		}
	}
	if count >= coord.MaxRevocations {
		return fmt.Errorf("%w: the list of revocations is full with %d entries; replace the signing key instead",
			coord.ErrInvalidRequest, count)
	}
	return nil
}

// List returns the revocations of subjects and then those of tenants, by name. It needs a majority of the nodes.
func (v Revocations) List(ctx context.Context) ([]coord.Revocation, error) {
	held, err := v.Catalog.fromNodes(ctx, everything, decisive)
	return held.stored.revocations(), err
}

// Known returns the revocations that this coordinator has seen, without I/O.
func (v Revocations) Known() []coord.Revocation {
	m := &v.Catalog.memory
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.seen.revocations()
}

func (s *state) revocations() (all []coord.Revocation) {
	used := map[string]bool{} // A revocation shortens a long id, so the ids are compared in that form.
	for id := range s.tenants {
		used[coord.Revocation{Tenant: id}.Record().ID] = true
	}
	for _, record := range s.beyond(new(state)) {
		if r, ok := record.Revocation(); ok {
			r.UnusedID = r.Tenant != "" && !used[record.ID]
			all = append(all, r)
		}
	}
	return all
}

// Load reads the revocations from the store and the nodes, so that a coordinator knows them before its first request.
// Load cannot insist on a majority, because nodes join, and operators recover a cluster, through requests.
func (v Revocations) Load(ctx context.Context) {
	c := v.Catalog
	if !c.outage.Load() {
		bounded, cancel := context.WithTimeout(ctx, startWait)
		defer cancel()
		if _, err := c.compare(bounded, everything, lookup); err == nil {
			return
		}
	}
	probed, _ := c.fromNodes(ctx, probe, lookup) // Nodes that disagree about the ring still know the revocations.
	f := follower{copies: c.copies, memory: &c.memory}
	f.fetch(ctx, probed.replies)
}

// Before returns the known coord.Revocation.Before of a subject or of a tenant, or 0, without I/O.
func (v Revocations) Before(subject, tenant string) int64 {
	record, _ := v.Catalog.memory.tenant(coord.Revocation{Subject: subject, Tenant: tenant}.Record().ID)
	return int64(record.Deletions())
}

// Changes returns a number that rises whenever a result of Before has changed. It costs one atomic load.
func (v Revocations) Changes() uint64 { return v.Catalog.memory.revocations.Load() }
