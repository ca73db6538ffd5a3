// Package auth verifies bearer tokens (JWT). A valid token names its subject and says
// which tenants the subject may access. The package does not depend on a protocol.
package auth

import (
	"slices"
	"sync/atomic"
	"time"
)

// AllTenants in the tenant claim of a token stands for every tenant.
const AllTenants = "*"

// AdminRole is the role that may administer tenants and storage nodes.
const AdminRole = "admin"

// StorageRole is the role that may only register storage nodes.
const StorageRole = "storage"

// NodeClaim limits StorageRole to some storage nodes. It is a string or a list of ids.
const NodeClaim = "node_id"

// Principal is the caller that a token names. It is safe for concurrent use.
type Principal struct {
	Subject string // of the token; may be empty
	KeyID   string // of the key that signed the token
	tenants []string
	all     bool
	admin   bool
	storage bool
	nodes   []string  // of NodeClaim
	anyNode bool      // the token has no NodeClaim
	from    time.Time // nbf minus the leeway; zero if the token has no nbf
	until   time.Time // exp plus the leeway
	keys    *keySet

	term      Term
	longLived bool
	noted     atomic.Int64 // the interval in which expiries last noted the token
}

// May reports whether the principal may access a tenant's data.
func (p *Principal) May(tenant string) bool { return p.all || slices.Contains(p.tenants, tenant) }

// Admin reports whether the principal has the role AdminRole.
func (p *Principal) Admin() bool { return p.admin }

// Storage reports whether the principal has the role StorageRole.
func (p *Principal) Storage() bool { return p.storage }

// MayJoin reports whether StorageRole lets the principal register a storage node.
func (p *Principal) MayJoin(node string) bool {
	return p.storage && (p.anyNode || slices.Contains(p.nodes, node))
}

// OnlyTenant returns the tenant whose data the principal may access, if the token names
// exactly one.
func (p *Principal) OnlyTenant() string {
	if p.all || len(p.tenants) != 1 {
		return ""
	}
	return p.tenants[0]
}
