package entry

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math/bits"
	"slices"
	"sort"
	"strings"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/keyname"
	"github.com/pairdb/coordinator/ring"
)

// These errors name no key, because a script may have computed the key.
var (
	errNoRead   = fmt.Errorf("%w: no grant of the token allows reading this name or range", errForbidden)
	errNoWrite  = fmt.Errorf("%w: no grant of the token allows writing this name or range", errForbidden)
	errNoCaller = errors.New("the operation has no authenticated caller")
)

// namespace says what a name belongs to.
type namespace uint8

const (
	ofKeys    namespace = iota // The name is that of a key as stored (see package keyname).
	ofLeases                   // The name is that of a lease.
	ofScripts                  // All callers of a tenant share its scripts, by the rules of package scriptstore.
)

// scope is what one caller may do in one tenant. Every path from a Gate to the keys of the Engine asks a scope first.
type scope struct {
	caller *Caller
	tenant string
	err    error // err, if set, refuses everything.
}

// scope checks the caller's access to a tenant. If requests need a token, a missing caller may do nothing, so that a
// protocol which forgets to pass on the caller fails.
func (c *Checker) scope(caller *Caller, tenant string) scope {
	if caller == nil && c.opts.Auth != nil {
		return scope{err: errNoCaller}
	}
	return scope{caller, tenant, caller.mayReach(tenant)}
}

// scopeOf returns the scope of the request for which Gate.Serve has made ctx.
func (c *Checker) scopeOf(ctx context.Context, tenant string) scope {
	return c.scope(callerOf(ctx), tenant)
}

// MayRead fails unless one grant permits reading all keys that begin with a prefix. The Gate checks its own operations,
// so only those who show facts about keys from another source call MayRead.
func (c *Caller) MayRead(tenant, prefix string) error {
	return scope{c, tenant, c.mayReach(tenant)}.permit(ofKeys, prefix, false)
}

// MayWrite is like MayRead, for writing.
func (c *Caller) MayWrite(tenant, prefix string) error {
	return scope{c, tenant, c.mayReach(tenant)}.permit(ofKeys, prefix, true)
}

// SeesUsage reports whether the caller of a request may learn how much a tenant stores, which depends on all its keys.
// The context must come from the Serve call of that request.
func SeesUsage(ctx context.Context, tenant string) bool {
	c := callerOf(ctx)
	return slices.ContainsFunc(observerRoles, c.Has) || c.MayRead(tenant, "") == nil
}

// permit fails unless one grant covers a name, and so all names that begin with it.
func (s scope) permit(space namespace, name string, write bool) error {
	if s.err != nil || s.caller == nil || space == ofScripts {
		return s.err
	}
	if space == ofKeys && keyname.Database(name) > 0 {
		name = name[len(keyname.OtherDatabases)+1:] // A grant applies to every Redis database.
	}
	switch {
	case s.caller.principal.Covers(s.tenant, name, write):
		return nil
	case write:
		return errNoWrite
	}
	return errNoRead
}

// permitAllTenants fails unless the caller of a request has one grant that covers a prefix in every tenant. The
// caller then also learns the ids of the tenants.
func (c *Checker) permitAllTenants(ctx context.Context, prefix string) error {
	err := c.scopeOf(ctx, coord.AllTenants).permit(ofKeys, prefix, false)
	if errors.Is(err, errForbidden) {
		return fmt.Errorf("%w: a watch over many tenants needs the grant %q, whatever its pattern is",
			errForbidden, coord.AllTenants+":read:"+prefix)
	}
	return err
}

// hidesKeys reports whether the caller must not see some of the tenant's keys.
func (s scope) hidesKeys() bool { return s.permit(ofKeys, "", false) != nil }

// permitTransaction checks all that a transaction declares, in both branches, before any receipt is read.
func (s scope) permitTransaction(t *Transaction) error {
	err := s.err
	for _, key := range t.Reads {
		err = cmp.Or(err, s.permit(ofKeys, key, false))
	}
	for _, key := range t.Writes {
		err = cmp.Or(err, s.permit(ofKeys, key, true))
	}
	for _, r := range t.Ranges {
		err = cmp.Or(err, s.permit(ofKeys, r.CommonPrefix(), r.Deletes))
	}
	if t.Within != nil {
		err = cmp.Or(err, s.permit(ofKeys, *t.Within, true))
	}
	for _, name := range t.Leases {
		err = cmp.Or(err, s.permit(ofLeases, name, false))
	}
	return err
}

// receiptName returns the idempotency key under which a permitted transaction is remembered. Each prefix of a grant has
// its own keys, or a caller could probe and occupy those of others. Stamped keys are random, and stay as they are, so
// that a client's automatic retry is recognized with any token.
func (s scope) receiptName(t *Transaction) string {
	if t.IdempotencyKey == "" || t.Stamp != 0 {
		return t.IdempotencyKey
	}
	written := firstWritten(t)
	shortest := sort.Search(len(written), func(n int) bool { return s.permit(ofKeys, written[:n], true) == nil })
	if shortest == 0 { // The caller may write all keys, or the transaction declares no write.
		return t.IdempotencyKey
	}
	return fmt.Sprintf("%x", sha256.Sum256([]byte(written[:shortest]+"\x00"+t.IdempotencyKey)))
}

// maxMarkerTag keeps the name of a marker within coord.MaxIDBytes.
const maxMarkerTag = 200

// markerName returns the coord.TransactionRequest.Marker of a transaction, by which a retry under another grant is
// noticed. The name depends on all that the transaction may write. So only a caller who may write all of that can probe
// or occupy the marker.
func markerName(t *Transaction) string {
	if t.IdempotencyKey == "" || t.Stamp != 0 || !t.MayWrite() {
		return ""
	}
	keys, prefixes := t.Targets()
	keys = slices.Compact(slices.Sorted(slices.Values(keys)))
	hash := sha256.Sum256(fmt.Appendf(nil, "%q %q %q", t.IdempotencyKey, keys, prefixes))
	name := fmt.Sprintf("\x01mark\x02%x", hash[:16]) // Only a caller who may write all keys can forge it.

	// In the partition of a written key, the marker needs no further nodes.
	for _, written := range slices.Concat(keys, prefixes) {
		if tag, ok := ring.HashTag(written); ok && len(tag) <= maxMarkerTag {
			return name + "{" + tag + "}"
		}
	}
	return name
}

// firstWritten returns the first of a transaction's targets, or "".
func firstWritten(t *Transaction) string {
	keys, prefixes := t.Targets()
	switch {
	case len(keys) > 0:
		return keys[0]
	case len(prefixes) > 0:
		return prefixes[0]
	}
	return ""
}

// permitListing fails unless the range of a listing lies within one grant, or each key that it names within some grant.
func (s scope) permitListing(r *coord.KeysRequest) (err error) {
	switch {
	case r.Leases:
		return s.permit(ofLeases, coord.CommonPrefix(r.Prefix, r.Start, r.End), false)
	case len(r.Keys) == 0:
		return s.permit(ofKeys, coord.CommonPrefix(r.Prefix, r.Start, r.End), false)
	}
	for _, key := range r.Keys {
		err = cmp.Or(err, s.permit(ofKeys, key, false))
	}
	return err
}

// list returns a page of a listing that the grants permit.
func (s scope) list(ctx context.Context, e *Engine, m coord.Meter, r coord.KeysRequest) (coord.KeysPage, error) {
	if err := s.permitListing(&r); err != nil {
		return coord.KeysPage{}, err
	}

	page, err := e.Keys(ctx, m, r)
	if err != nil {
		return page, err
	}
	continuesOnRing := page.Next != nil && page.Next.Order == coord.ByToken
	if continuesOnRing && s.hidesKeys() {
		// The page may end at a key outside the grant, which the page token would reveal.
		page.Next.Position, err = concealEnd(&r, &page)
	}
	return page, err
}

// query returns a page of a query whose prefix lies within one grant. Only its included keys can lie elsewhere.
func (s scope) query(ctx context.Context, e *Engine, m coord.Meter, r coord.QueryRequest) (coord.QueryPage, error) {
	if err := s.permit(ofKeys, r.Prefix, false); err != nil {
		return coord.QueryPage{}, err
	}
	if r.Include != nil {
		r.Include = s.permitIncluded(*r.Include)
	}
	page, err := e.Query(ctx, m, r)
	CallOf(ctx).Query = &QueryReport{Index: page.Index, QueryCost: page.Cost}
	return page, err
}

// permitIncluded returns an inclusion that reads only what the grants permit.
func (s scope) permitIncluded(inclusion coord.Inclusion) *coord.Inclusion {
	follow := inclusion.Follow
	inclusion.Follow = func(page *coord.QueryPage, list func(coord.KeysRequest) (coord.KeysPage, error)) error {
		return follow(page, func(r coord.KeysRequest) (coord.KeysPage, error) {
			if err := s.permitListing(&r); err != nil {
				return coord.KeysPage{}, err
			}
			return list(r)
		})
	}
	return &inclusion
}

var errCrowdedToken = fmt.Errorf("%w: too many names have the same hash; list in the order of names",
	coord.ErrInvalidRequest)

// endBits is about how many bits a concealed position tells about the length of its page on the ring.
const endBits = 4

// concealEnd returns where a listing in the order of ring tokens continues. Such a page may end at any name of the
// tenant, and neither that name nor its ring token, which is a hash of the name, may reach the caller.
func concealEnd(r *coord.KeysRequest, page *coord.KeysPage) (coord.Position, error) {
	end := page.Next.Position
	prefix := r.Prefix
	if r.Leases {
		prefix = coord.LeaseKey(prefix)
	}
	if strings.HasPrefix(end.Key, prefix) {
		return end, nil // The name belongs to the listing, so the caller may see it.
	}

	// The next page begins at a round token shortly before the end, and so repeats at most an eighth of the work.
	// A listing within a partition has passed no token before that partition.
	partitioner := ring.Partitioner{Tenant: r.Tenant, Rule: page.PartitionBy}
	span, _ := partitioner.Span(prefix)
	start := span.First
	if r.After != nil {
		start = max(start, r.After.Token)
	}
	// Rounding clears the token's low bits, so that it no longer identifies a name.
	hidden := max(bits.Len64(uint64(end.Token-start))-endBits, 0)
	round := end.Token >> hidden << hidden

	if last := lastListed(page); last != "" {
		// A start before the last listed key would list that key twice.
		token := partitioner.Token(last)
		if token >= round {
			return coord.Position{Token: token, Keyspace: r.Tenant, Key: last}, nil
		}
	}
	if round == start {
		return coord.Position{}, errCrowdedToken // The same page would follow for ever.
	}
	return coord.Position{Token: round}, nil
}

// lastListed returns the stored name of a page's last key or lease, or "".
func lastListed(page *coord.KeysPage) string {
	switch {
	case len(page.Keys) > 0:
		return page.Keys[len(page.Keys)-1]
	case len(page.Leases) > 0:
		return coord.LeaseKey(page.Leases[len(page.Leases)-1].Name)
	}
	return ""
}
