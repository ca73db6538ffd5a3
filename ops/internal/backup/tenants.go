package backup

import (
	"context"
	"fmt"
	"slices"
)

// tenantsOf returns by id all tenants that a stored backup holds. If m is sparse, it reads earlier manifests.
func tenantsOf(ctx context.Context, store Store, m *Manifest) (_ map[string]*Tenant, err error) {
	bases := []*Base{m.Base}
	for m.Base.Sparse {
		if len(bases) > maxChainLength {
			return nil, fmt.Errorf("the chain of %s %w: it is too long", m.Name, errUnreadable)
		}
		if m, err = readManifest(ctx, store, m.Previous); err != nil {
			return nil, err
		}
		bases = append(bases, m.Base)
	}

	tenants := map[string]*Tenant{}
	for _, base := range slices.Backward(bases) {
		for _, id := range base.Dropped {
			delete(tenants, id)
		}
		for _, t := range base.Tenants {
			tenants[t.ID] = t
		}
	}
	return tenants, nil
}

// tenantSearch finds out which backups of a store hold a tenant, and reads no manifest twice.
type tenantSearch struct {
	store Store
	id    string
	found map[string]bool // found has the results so far, by the name of the backup.
}

func (s *tenantSearch) isIn(ctx context.Context, name string) (bool, error) {
	if found, known := s.found[name]; known {
		return found, nil
	}
	m, err := readManifest(ctx, s.store, name)
	if err != nil {
		return false, err
	}

	s.found[name] = slices.ContainsFunc(m.Base.Tenants, func(t *Tenant) bool { return t.ID == s.id })
	if !s.found[name] && m.Base.Sparse && !slices.Contains(m.Base.Dropped, s.id) {
		s.found[name], err = s.isIn(ctx, m.Previous)
	}
	return s.found[name], err
}

// nearestWith returns the last backup before the located one that has a tenant, or else the first after it, or nil.
// It considers only the backups that the index has read.
func (r *restoreJob) nearestWith(ctx context.Context, search *tenantSearch) *Entry {
	entries := slices.Clone(r.index.entries)
	slices.Reverse(entries[:slices.Index(entries, r.located)])
	for _, e := range entries {
		if e == r.located || e.Cluster != r.located.Cluster || e.Problem != "" {
			continue
		}
		if found, err := search.isIn(ctx, e.Name); err != nil {
			return nil
		} else if found {
			return e
		}
	}
	return nil
}
