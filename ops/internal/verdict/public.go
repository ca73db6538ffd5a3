package verdict

import (
	"errors"
	"slices"

	"github.com/pairdb/coordinator/coord"
)

// These texts replace what only a caller with a token may learn.
const (
	hiddenTenant = "TENANT"
	hiddenReason = "see `coordinator status`"
)

// WithoutTenants returns facts that lead to the same findings, but name no tenant and no key. It also replaces the
// error texts that may quote one.
func (f Facts) WithoutTenants() Facts {
	f.FullQuotas = FullQuotas{Data: hideNames(f.FullQuotas.Data), Records: hideNames(f.FullQuotas.Records)}
	f.Outages = changed(f.Outages, func(o *coord.Outage) { o.Tenants = hideNames(o.Tenants) })
	f.Postponed = changed(f.Postponed, hideInMigration)

	s := &f.Status
	s.Losses = slices.Clone(s.Losses)
	for i := range s.Losses {
		s.Losses[i].Tenants = hideNames(s.Losses[i].Tenants)
	}
	if s.Migration != nil {
		s.Migration = new(*s.Migration)
		hideInMigration(s.Migration)
	}
	s.Nodes = changed(s.Nodes, func(n *coord.NodeState) {
		n.Indexes = changed(n.Indexes, func(x *coord.IndexProgress) { x.Stuck = hideReason(x.Stuck) })
	})

	s.Catalog.Unrecorded = hideNames(s.Catalog.Unrecorded)
	s.Catalog.Reserved = hideNames(s.Catalog.Reserved)
	if s.Catalog.Diverged != nil {
		s.Catalog.Diverged = errors.New(hiddenReason)
	}
	return f
}

func hideInMigration(m *coord.MigrationState) {
	m.Tenant = hiddenTenant
	m.Waiting = hideReason(m.Waiting)
}

func hideNames(tenants []string) []string { return slices.Repeat([]string{hiddenTenant}, len(tenants)) }

func hideReason(text string) string {
	if text == "" {
		return ""
	}
	return hiddenReason
}

// changed returns a copy of a list, in which change has edited each element.
func changed[T any](list []T, change func(*T)) []T {
	list = slices.Clone(list)
	for i := range list {
		change(&list[i])
	}
	return list
}
