package coord

import (
	"crypto/sha256"
	"fmt"
	"strings"
)

// MaxRevocations is the number of subjects and tenants whose tokens can be revoked. Deleted tenants do not count.
const MaxRevocations = 10_000

// Revocation ends the access tokens of a subject, or those that name a tenant. Exactly one of the two is set.
type Revocation struct {
	Subject, Tenant string
	Before          int64 // Tokens that were issued before this Unix second are revoked.
	// UnusedID is set in a listing if no tenant of the cluster has ever had the id Tenant.
	UnusedID bool
}

// The ids of the records of revocations begin with a colon, which no tenant's id contains.
const revokedSubject, revokedTenant = ":subject:", ":tenant:"

// Record returns the form in which the catalog keeps r: a reserved id whose count of deletions is r.Before. That count
// never falls and is never dropped, and the stores, nodes and coordinators of every release replicate and restore it.
// A name that is too long for an id ends in its hash.
func (r Revocation) Record() TenantRecord {
	id := revokedSubject + r.Subject
	if r.Tenant != "" {
		id = revokedTenant + r.Tenant
	}
	if len(id) > MaxTenantBytes {
		id = fmt.Sprintf("%s...%x", strings.ToValidUTF8(id[:MaxTenantBytes/2], ""), sha256.Sum256([]byte(id)))
	}
	return TenantRecord{ID: id, Deleted: true, Generation: uint64(r.Before - 1)}
}

// Revocation returns the revocation that r stands for, or false for the record of a tenant.
func (r TenantRecord) Revocation() (Revocation, bool) {
	if subject, ok := strings.CutPrefix(r.ID, revokedSubject); ok {
		return Revocation{Subject: subject, Before: int64(r.Deletions())}, true
	}
	tenant, ok := strings.CutPrefix(r.ID, revokedTenant)
	return Revocation{Tenant: tenant, Before: int64(r.Deletions())}, ok
}
