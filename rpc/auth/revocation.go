package auth

import "slices"

// Revocations say which tokens have been revoked. The methods are safe for concurrent use, and only Await waits.
type Revocations interface {
	// Await brings outdated revocations up to date if it can, within a few seconds. It is cheap while they are recent.
	Await()
	// Before returns the Unix second before which the tokens of a subject, or else of a tenant, are revoked, or 0.
	// A subject is revoked at all issuers.
	Before(subject, tenant string) int64
	// Changes returns a number that changes whenever a result of Before has changed.
	Changes() uint64
}

// Obey makes the verifier reject what r revokes, also for the principals that it has returned earlier.
func (v *Verifier) Obey(r Revocations) { v.revocations.Store(&r) }

// loss is what one state of the revocations takes from a token.
type loss struct {
	source  *Revocations
	changes uint64

	all     bool
	tenants []string
}

// lossOf looks up a token's names once after each change of the revocations.
func (v *Verifier) lossOf(p *Principal) loss {
	source := v.revocations.Load()
	if source == nil {
		return loss{}
	}
	r := *source
	changes := r.Changes()
	if known := p.loss.Load(); known != nil && known.source == source && known.changes == changes {
		return *known
	}
	l := &loss{source: source, changes: changes}
	for _, g := range p.grants {
		if p.issued < r.Before("", g.Tenant) && !p.Covers(AllTenants, g.Prefix, g.Write) {
			l.tenants = append(l.tenants, g.Tenant)
		}
	}
	l.all = p.issued < r.Before(p.Subject, "") || (len(l.tenants) > 0 && len(l.tenants) == len(p.grants))
	p.loss.Store(l)
	return *l
}

// awaitRevocations waits if the revocations are outdated, as after a pause of the process.
func (v *Verifier) awaitRevocations() {
	if source := v.revocations.Load(); source != nil {
		(*source).Await()
	}
}

// WhollyRevoked reports whether a principal has lost its subject or its last tenant. It never waits.
func (v *Verifier) WhollyRevoked(p *Principal) bool { return v.lossOf(p).all }

// Revoked reports whether a principal has lost a tenant. Its token stays valid while it names further tenants.
// Revoked never waits.
func (v *Verifier) Revoked(p *Principal, tenant string) bool {
	return slices.Contains(v.lossOf(p).tenants, tenant)
}

// SubjectsFor returns, in order, those of Options.Subjects that are the given subject or have a grant in the tenant.
// One of the arguments is empty. A nil verifier has no subjects.
func (v *Verifier) SubjectsFor(subject, tenant string) (found []string) {
	if v == nil {
		return nil
	}
	for _, issuer := range v.issuers {
		for name, rights := range issuer.Subjects {
			if name == subject || (tenant != "" && rights.May(tenant)) {
				found = append(found, name)
			}
		}
	}
	slices.Sort(found)
	return slices.Compact(found)
}
