// Package auth verifies bearer tokens (JWT). A valid token names a subject and says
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

// NodeClaim is the claim that limits StorageRole to some storage nodes. The claim is a node id or a list of ids.
const NodeClaim = "node_id"

// Principal is the caller that a token names. A Principal is safe for concurrent use.
type Principal struct {
	Subject string // Subject is the token's sub claim, and may be empty.
	KeyID   string // KeyID identifies the key that signed the token.
	tenants []string
	all     bool
	admin   bool
	storage bool
	nodes   []string  // nodes are the ids in NodeClaim.
	anyNode bool      // anyNode is set if the token has no NodeClaim.
	from    time.Time // The token is valid from this time: nbf minus the allowed clock skew, or zero.
	until   time.Time // The token is valid until this time: exp plus the allowed clock skew.
	keys    *keySet

	term      Term
	longLived bool
	noted     atomic.Int64 // noted is the Unix minute (see noteInterval) of the token's last recorded use.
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

// OnlyTenant returns the principal's tenant if the token names exactly one tenant, and otherwise "".
func (p *Principal) OnlyTenant() string {
	if p.all || len(p.tenants) != 1 {
		return ""
	}
	return p.tenants[0]
}
