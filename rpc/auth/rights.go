package auth

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/keyname"
	"github.com/pairdb/coordinator/rpc/entry/check"
)

// AllTenants, in the tenant claim or in a grant, stands for every tenant.
const AllTenants = coord.AllTenants

// GrantsClaim is the claim that lists grants, each as TENANT:read:PREFIX or TENANT:write:PREFIX.
const GrantsClaim = "grants"

// These are the roles that permit something. A token may have further roles, which are ignored.
const (
	AdminRole   = "admin"   // AdminRole administers tenants and storage nodes, and includes the other roles.
	StorageRole = "storage" // StorageRole registers storage nodes.
	BackupRole  = "backup"  // BackupRole makes backups, and changes no key or tenant.
	MonitorRole = "monitor" // MonitorRole sees the status, and no key.
)

// Roles returns the roles that permit something, the most powerful first.
func Roles() []string { return []string{AdminRole, StorageRole, BackupRole, MonitorRole} }

// Grant permits reading, and perhaps writing, the keys and leases of a tenant whose names begin with a prefix.
type Grant struct {
	Tenant string `json:"tenant"`
	Prefix string `json:"prefix"`
	Write  bool   `json:"write"`
}

func parseGrant(text string) (Grant, error) {
	parts := strings.SplitN(text, ":", 3)
	if len(parts) < 3 || (parts[1] != "read" && parts[1] != "write") {
		return Grant{}, errors.New("want TENANT:read:PREFIX or TENANT:write:PREFIX")
	}
	g := Grant{Tenant: parts[0], Write: parts[1] == "write", Prefix: parts[2]}
	// Without this byte, a prefix matches the escaped name of a key exactly if it matches the key.
	if strings.IndexByte(g.Prefix, keyname.ReservedByte) >= 0 {
		return Grant{}, errors.New("the prefix holds U+0001, want none")
	}
	return g, cmp.Or(check.Tenant(g.Tenant), check.Text("prefix", g.Prefix, 0, coord.MaxKeyBytes))
}

func (g Grant) names(tenant string) bool { return g.Tenant == tenant || g.Tenant == AllTenants }

// Rights say what a caller may do. The zero value permits nothing. Rights never change, so they are safe
// for concurrent use.
type Rights struct {
	grants  []Grant
	tenants []string // tenants are those of the grants, each once.
	roles   []string
}

// NewRights returns the right to write all keys of tenants, or else the given grants, together with roles.
// NewRights fails for a malformed grant, and for grants that come with tenants or AdminRole, which would void them.
func NewRights(tenants, grants, roles []string) (Rights, error) {
	r := Rights{roles: roles}
	if grants != nil && (tenants != nil || r.Has(AdminRole)) {
		return Rights{}, fmt.Errorf("grants cannot be combined with a tenant claim or the role %s", AdminRole)
	}
	for _, tenant := range tenants {
		r.add(Grant{Tenant: tenant, Write: true})
	}
	for _, text := range grants {
		g, err := parseGrant(text)
		if err != nil {
			return Rights{}, fmt.Errorf("grant %q: %w", text, err)
		}
		r.add(g)
	}
	return r, nil
}

func (r *Rights) add(g Grant) {
	r.grants = append(r.grants, g)
	if !slices.Contains(r.tenants, g.Tenant) {
		r.tenants = append(r.tenants, g.Tenant)
	}
}

// Grants returns the grants, including one for each tenant of the tenant claim.
func (r *Rights) Grants() []Grant { return slices.Clone(r.grants) }

// Has reports whether the rights name a role.
func (r *Rights) Has(role string) bool { return slices.Contains(r.roles, role) }

// May reports whether the rights include any of a tenant's keys.
func (r *Rights) May(tenant string) bool {
	return slices.ContainsFunc(r.grants, func(g Grant) bool { return g.names(tenant) })
}

// MayChange reports whether the rights include writing any of a tenant's keys.
func (r *Rights) MayChange(tenant string) bool {
	return slices.ContainsFunc(r.grants, func(g Grant) bool { return g.Write && g.names(tenant) })
}

// Covers reports whether one grant permits reading, or writing, a name and all names that begin with it.
func (r *Rights) Covers(tenant, name string, write bool) bool {
	for _, g := range r.grants {
		if (g.Write || !write) && g.names(tenant) && strings.HasPrefix(name, g.Prefix) {
			return true
		}
	}
	return false
}

// OnlyTenant returns the tenant if the rights name exactly one, and otherwise "".
func (r *Rights) OnlyTenant() string {
	if len(r.tenants) != 1 || r.tenants[0] == AllTenants {
		return ""
	}
	return r.tenants[0]
}
