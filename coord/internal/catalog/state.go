package catalog

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/pairdb/coordinator/coord"
)

// scope selects which tenant records are compared: all, the changed ones, one or none.
// The topology is always compared.
type scope struct {
	all    bool
	tenant string // tenant is the id of the only selected tenant, or empty.
	// A non-nil since selects the records that differ from a baseline. Only compareChanges uses such a scope.
	since *baseline
}

// coversAll reports whether a comparison in s finds every difference between the tenant records.
func (s scope) coversAll() bool { return s.all || s.since != nil }

var (
	everything   = scope{all: true}
	onlyTopology = scope{}
	// The scope probe gets the nodes' topologies and checksums.
	probe = scope{tenant: "probe"}
)

// state is one copy of the topology and of some or all tenant records.
type state struct {
	topology coord.Topology
	tenants  map[string]coord.TenantRecord
	position coord.ChangePosition // position is set if the store has sent the records, for a scope that covers all.
}

func (s *state) clone() state { return state{topology: s.topology, tenants: maps.Clone(s.tenants)} }

// learn stores r unless s has the same or a later record of the tenant.
func (s *state) learn(r coord.TenantRecord) {
	if r.After(s.tenants[r.ID]) {
		s.tenants[r.ID] = r
	}
}

// checksum returns the checksum that a node with exactly the tenant records of s reports.
func (s *state) checksum() (sum uint64) {
	for _, r := range s.tenants {
		sum ^= r.Checksum()
	}
	return sum
}

// beyond returns the records of s that other lacks or has in an older form, sorted by id.
func (s *state) beyond(other *state) []coord.TenantRecord {
	records := slices.DeleteFunc(slices.Collect(maps.Values(s.tenants)), func(r coord.TenantRecord) bool {
		return !r.After(other.tenants[r.ID])
	})
	slices.SortFunc(records, func(a, b coord.TenantRecord) int { return strings.Compare(a.ID, b.ID) })
	return records
}

// ahead reports whether s has a newer topology or tenant record than other.
func (s *state) ahead(other *state) bool {
	return s.topology.ID().After(other.topology.ID()) || len(s.beyond(other)) > 0
}

// lister returns up to limit tenant records whose ids are at least from, sorted by id.
type lister func(ctx context.Context, from string, limit int) ([]coord.TenantRecord, error)

// list returns the tenant records that s selects.
func (s scope) list(ctx context.Context, page lister) (map[string]coord.TenantRecord, error) {
	records := map[string]coord.TenantRecord{}
	if !s.all {
		if s.tenant == "" {
			return records, nil
		}
		first, err := page(ctx, s.tenant, 1)
		if len(first) > 0 && first[0].ID == s.tenant {
			records[s.tenant] = first[0]
		}
		return records, err
	}
	// Each page repeats the last record of the previous page. The direct successor of an id would end in a NUL
	// byte, which databases reject.
	for from := ""; ; {
		next, err := page(ctx, from, coord.MaxCatalogPage)
		for _, r := range next {
			records[r.ID] = r
			from = r.ID
		}
		if err != nil || len(next) < coord.MaxCatalogPage {
			return records, err
		}
	}
}

// load reads the topology and the tenant records that s selects from the metadata store. load retries if the topology
// changes meanwhile, so that the result never straddles a change of replication factor or a restore of the store.
func (c *Catalog) load(ctx context.Context, s scope) (stored state, err error) {
	if stored.topology, err = c.guard.Topology(ctx); err != nil {
		return stored, err
	}
	for {
		if err = c.loadRecords(ctx, s, &stored); err != nil || s == onlyTopology {
			return stored, err
		}
		t, newer, err := c.guard.NewerTopology(ctx, stored.topology.Version)
		if err != nil || !newer {
			return stored, err
		}
		stored.topology = t
	}
}

// learnAll calls learn for each record.
func (s *state) learnAll(records map[string]coord.TenantRecord) {
	for _, r := range records {
		s.learn(r)
	}
}

// merge takes over whatever is newer in the other state.
func (s *state) merge(other *state) {
	s.learnAll(other.tenants)
	if other.topology.ID().After(s.topology.ID()) {
		s.topology = other.topology
	}
}
