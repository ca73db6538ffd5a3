package unique

import (
	"context"
	"errors"
	"strings"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/query"
	"github.com/pairdb/coordinator/coord/term"
)

// The check reads the entries of each tenant and concrete prefix in order, so that equal values are neighbours, and
// fetches no values. No duplicate arises meanwhile. So two keys that share a value at the end have had it all the time,
// and the query shows both.
//
// From coord.TermFormat2 on, it then scans the prefix for the values that the index cannot compare. Entries do not show
// those: invalid JSON has none, and a path through an array has that of null.

// One step of the check takes this many entries, names or tenants.
const (
	entriesAtOnce = 500
	namesAtOnce   = 64
	tenantsAtOnce = 1000
)

// lowestName is the first possible key, because no key contains NUL.
const lowestName = "\x01"

// check does one step of the stage coord.UniqueChecking.
func (d *declaration) check(ctx context.Context) error {
	if d.cursor.Tenant == "" {
		return d.nextTenant(ctx)
	}

	var tenantDone bool
	var err error
	switch prefix, ok := d.index.PrefixOf(string(d.cursor.Start)); {
	case !ok:
		tenantDone, err = d.findPrefix(ctx)
	case d.cursor.Scans:
		tenantDone, err = d.checkValues(ctx, prefix)
	default:
		tenantDone, err = d.checkEntries(ctx, prefix)
	}

	deleted := errors.Is(err, coord.ErrTenantNotFound) && !d.cursor.OneTenant
	if deleted || (tenantDone && err == nil) {
		return d.nextTenant(ctx)
	}
	return err
}

// nextTenant moves the cursor to the next tenant of the index, or ends the check.
func (d *declaration) nextTenant(ctx context.Context) (err error) {
	for after := d.cursor.Tenant; !d.cursor.OneTenant; {
		if len(d.tenants) == 0 {
			if d.tenants, err = d.Enforcer.Cluster.Tenants.Tenants(ctx, after, tenantsAtOnce); err != nil {
				return err
			}
		}
		if len(d.tenants) == 0 {
			break
		}

		after = d.tenants[0].ID
		d.tenants = d.tenants[1:]
		if d.index.Tenants.Match(after) {
			d.beginTenant(after)
			return nil
		}
	}

	d.cursor.Stage = coord.UniqueDone
	if d.cursor.OneTenant && !d.cursor.Failed {
		return nil // One tenant says nothing about the others.
	}
	return d.Indexes.SetChecked(ctx, d.index, d.cursor.FlaggedIn, !d.cursor.Failed)
}

func (d *declaration) beginTenant(id string) {
	d.cursor.Tenant = id
	d.continueAt(d.literalPrefix())
}

// continueAt moves the cursor to a key of the same tenant.
func (d *declaration) continueAt(start string) {
	d.cursor.Start = []byte(start)
	d.cursor.Name = nil
	d.cursor.Holder = nil
	d.cursor.Scans = false
}

// literalPrefix returns what all concrete prefixes begin with.
func (d *declaration) literalPrefix() string {
	literal, _, _ := strings.Cut(d.index.Prefix, "*/")
	return literal
}

// findPrefix moves the cursor towards the next concrete prefix that has keys.
func (d *declaration) findPrefix(ctx context.Context) (tenantDone bool, _ error) {
	literal := d.literalPrefix()
	// Without a bound, a listing may come in the order of tokens, in which the cursor would pass unchecked keys.
	start := max(string(d.cursor.Start), lowestName)
	listed, err := d.List(ctx, coord.Free{}, coord.KeysRequest{
		Tenant: d.cursor.Tenant, Prefix: literal, Start: start, Limit: namesAtOnce,
	})
	if err != nil {
		return false, err
	}

	for _, key := range listed.Keys {
		if prefix, ok := d.index.PrefixOf(key); ok {
			d.continueAt(prefix)
			return false, nil
		}
	}
	if listed.Next == nil {
		return true, nil
	}
	d.continueAt(listed.Next.Key + lowestName)
	return false, nil
}

// checkEntries checks the next entries of a concrete prefix.
func (d *declaration) checkEntries(ctx context.Context, prefix string) (tenantDone bool, _ error) {
	names, next, err := d.Enforcer.Queries.Entries(ctx, coord.Free{}, query.EntriesRequest{
		Index: &d.index, Tenant: d.cursor.Tenant, Prefix: prefix, After: string(d.cursor.Name), Limit: entriesAtOnce,
	})
	if err != nil {
		return false, err
	}
	for _, name := range names {
		if err := d.checkEntry(ctx, name); err != nil {
			return false, err
		}
	}
	d.page.Keys += len(names)

	switch {
	case next != "":
		d.cursor.Name = []byte(next)
	case d.index.Format >= coord.TermFormat2:
		d.continueAt(prefix)
		d.cursor.Scans = true
	default:
		return d.leavePrefix(prefix), nil
	}
	return false, nil
}

// leavePrefix moves the cursor past a concrete prefix.
func (d *declaration) leavePrefix(prefix string) (tenantDone bool) {
	if d.index.Prefix == d.literalPrefix() {
		return true // Without a *, there is no other prefix.
	}
	d.continueAt(term.WithPrefix(prefix).High)
	return false
}

// checkValues checks the next values of a concrete prefix.
func (d *declaration) checkValues(ctx context.Context, prefix string) (tenantDone bool, _ error) {
	req := coord.KeysRequest{
		Tenant: d.cursor.Tenant, Prefix: prefix, Start: max(prefix, lowestName), Limit: entriesAtOnce,
		Values: true, OneMoment: true, // Only such a listing has the long values too.
	}
	if len(d.cursor.Name) > 0 {
		req.After = &coord.Cursor{Order: coord.ByName, Position: coord.Position{Key: string(d.cursor.Name)}}
	}
	listed, err := d.List(ctx, coord.Free{}, req)
	if err != nil {
		return false, err
	}

	for _, found := range listed.Values {
		state := coord.State{Exists: true, Type: listed.Types[found.Index], Value: found.Value}
		if problem := d.valueOf(&state).Problem; problem != "" {
			d.report(coord.Duplicate{Key: listed.Keys[found.Index], Problem: problem})
		}
	}
	if listed.Next == nil {
		return d.leavePrefix(prefix), nil
	}
	d.cursor.Name = []byte(listed.Next.Key)
	return false, nil
}

func (d *declaration) valueOf(state *coord.State) term.Value {
	return term.ValuesIn([]*coord.Index{&d.index}, state)[0]
}

// report fails the check for some keys of the cursor's tenant.
func (d *declaration) report(found coord.Duplicate) {
	found.Tenant = d.cursor.Tenant
	d.cursor.Failed = true
	d.page.Duplicates = append(d.page.Duplicates, found)
}

// checkEntry compares an entry with that of the cursor's holder.
func (d *declaration) checkEntry(ctx context.Context, name string) error {
	terms, key := splitEntry(name)
	held, holder := splitEntry(string(d.cursor.Holder))
	if terms != held || !term.IsValue(terms) {
		d.cursor.Holder = []byte(name)
		return nil
	}

	// A query is no snapshot, and the value may have moved from one key to the other.
	still, err := d.whichHave(ctx, terms, holder, key)
	switch {
	case err != nil:
		return err
	case !still[0]:
		d.cursor.Holder = []byte(name)
	case still[1]:
		d.report(coord.Duplicate{Key: holder, OtherKey: key})
	}
	return nil
}

// splitEntry is the inverse of coord.EntryName.
func splitEntry(name string) (terms, key string) {
	key = coord.KeyOfEntry(name)
	return name[:max(len(name)-len(key)-1, 0)], key
}

// whichHave reads some keys at one moment, and reports for each whether it has a value.
func (d *declaration) whichHave(ctx context.Context, terms string, keys ...string) ([]bool, error) {
	read := func(view coord.ReadView) (map[string]coord.Mutation, any, error) {
		have := make([]bool, len(keys))
		for i, key := range keys {
			found, _ := view.Get(key) // The key is declared.
			have[i] = d.valueOf(&found).Terms == terms
		}
		return nil, have, nil
	}
	req := coord.TransactionRequest{Tenant: d.cursor.Tenant, Reads: keys, Run: read}
	result, err := d.Enforcer.Transact(ctx, coord.Free{}, req)
	have, _ := result.Response.([]bool)
	return have, err
}
