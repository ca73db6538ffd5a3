package archive

import (
	"context"
	"fmt"
	"slices"

	"github.com/pairdb/coordinator/ops/internal/backup/format"
	"github.com/pairdb/coordinator/ops/internal/backup/objectstore"
)

// TenantsOf returns by id all tenants that a stored backup holds. If m is sparse, it reads earlier manifests.
func TenantsOf(ctx context.Context, store objectstore.Store, m *Manifest) (_ map[string]*format.Tenant, err error) {
	bases := []*Base{m.Base}
	for m.Base.Sparse {
		if len(bases) > MaxChainLength {
			return nil, fmt.Errorf("the chain of %s %w: it is too long", m.Name, ErrUnreadable)
		}
		if m, err = ReadManifest(ctx, store, m.Previous); err != nil {
			return nil, err
		}
		bases = append(bases, m.Base)
	}

	tenants := map[string]*format.Tenant{}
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
	store objectstore.Store
	id    string
	found map[string]bool // found has the results so far, by the name of the backup.
}

func (s *tenantSearch) isIn(ctx context.Context, name string) (bool, error) {
	if found, known := s.found[name]; known {
		return found, nil
	}
	m, err := ReadManifest(ctx, s.store, name)
	if err != nil {
		return false, err
	}

	s.found[name] = slices.ContainsFunc(m.Base.Tenants, func(t *format.Tenant) bool { return t.ID == s.id })
	if !s.found[name] && m.Base.Sparse && !slices.Contains(m.Base.Dropped, s.id) {
		s.found[name], err = s.isIn(ctx, m.Previous)
	}
	return s.found[name], err
}

// NearestWith returns the last backup of e's cluster before e that holds a tenant, or else the first after e. It
// returns nil if it finds none. The manifests are read again, because a listing omits their tenants.
func (x *Index) NearestWith(ctx context.Context, tenant string, e *Entry) *Entry {
	search := &tenantSearch{store: x.store, id: tenant, found: map[string]bool{}}
	nearest := x.nearestLoaded(ctx, search, e)
	// The search narrows from a day to an hour, and then to a minute.
	for _, l := range []Level{Hourly, Minute} {
		err := x.LoadIf(ctx, func(other Label) bool {
			if nearest == nil {
				return other.Level == Hourly
			}
			return other.Level == l && (l+1).SamePeriod(other.Began, nearest.Label.Began)
		})
		if err != nil {
			return nil
		}
		nearest = x.nearestLoaded(ctx, search, e)
	}
	return nearest
}

// nearestLoaded is like NearestWith, but considers only the backups that the index has loaded.
func (x *Index) nearestLoaded(ctx context.Context, search *tenantSearch, start *Entry) *Entry {
	entries := slices.Clone(x.Entries)
	slices.Reverse(entries[:slices.Index(entries, start)])
	for _, e := range entries {
		if e == start || e.Cluster != start.Cluster || e.Problem != "" || e.Misdated {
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
