package entry

import (
	"bytes"
	"context"
	"errors"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/panics"
	"github.com/pairdb/coordinator/rpc/collection"
)

// These errors say why the value of a key did not permit an operation.
var (
	errConditionNotMet = errors.New("condition not met")
	errNotANumber      = errors.New("not a number")
	errOutOfBounds     = errors.New("out of bounds")
)

// rejectedError is the response of an UpdateFunc whose change the key's value did not permit.
type rejectedError struct {
	kind    error
	text    string
	current *Current // current describes the key's value, and may be nil.
}

func (r *rejectedError) Error() string { return r.kind.Error() + ": " + r.text }
func (r *rejectedError) Unwrap() error { return r.kind }

// reject returns the results of an UpdateFunc for a value that does not permit the change.
func reject(found *coord.State, kind error, text string) (coord.Mutation, any) {
	return coord.Mutation{}, &rejectedError{kind, text, currentOf(found)}
}

// Current is the value that did not permit a conditional operation.
type Current struct {
	Absent  bool
	Value   []byte // Value is as clients receive it: a collection is JSON.
	Type    string `json:",omitempty"` // Type is empty for a string, or else hash, set, zset or list.
	Omitted bool   // Omitted means that the key has a value, which Value does not contain.
	Version string // Version is empty if the key has no value.
}

// maxCurrent limits the bytes of Current.Value.
const maxCurrent = coord.ShortValueBytes

// currentOf describes the key's current value, for the error of a conditional operation that the value did not permit.
func currentOf(found *coord.State) *Current {
	if !found.Exists {
		return &Current{Absent: true}
	}
	c := &Current{Version: found.Change.String(), Type: TypeName(found.Type), Omitted: true}
	// The engine does not fetch a large value unless coord.UpdateRequest.NeedsValue is set.
	// The value then stays Omitted.
	if found.Value != nil {
		c.Value, c.Omitted = collection.Show(found.Type, found.Value, maxCurrent)
		c.Value = bytes.Clone(c.Value)
	}
	return c
}

// StartUpdate starts a conditional operation, and may first block as StartRead does. The response of update becomes
// o.Response. If r.Delete is set, update may not receive the value. The quota counts what update stores, not r.Value.
func (g *Gate) StartUpdate(
	ctx context.Context, o *Operation, r *KeyRequest, update coord.UpdateFunc, parent string, w Waiter,
) {
	o.Method = r.WriteMethod()
	defer panics.Handle(func(fault error) { g.abort(o, w, fault) })
	request, err := g.Checker.update(r, o.Began, update, formOf(r))
	request.NeedsValue = !r.Delete
	request.Parses = true
	request.Cost = r.Cost
	request.MayOnlyRead = r.MayOnlyRead
	g.startUpdate(ctx, o, r, request, parent, w, err)
}

// startUpdate starts a conditional operation, or rejects it if validation has returned the error invalid.
func (g *Gate) startUpdate(
	ctx context.Context, o *Operation, r *KeyRequest, update coord.UpdateRequest,
	parent string, w Waiter, invalid error,
) {
	admitted := g.admit(ctx, o, r, update.Level, &update.Deadline, parent, w, invalid)
	if !admitted {
		return
	}
	if o.meter.HasQuota() {
		// The update's function checks the quota, but must not wait for the tenant's size.
		g.prepareQuota(r, &update)
	}

	// Slots limit how many values of unknown size a tenant fetches at once. A lease is known to be small.
	// With an idempotency key or under a unique index, the update is a transaction, which fetches the value anyway.
	fetches := update.NeedsValue || r.IdempotencyKey != "" || g.Checker.hasUniqueIndex(r.Tenant, r.Key)
	if fetches && !update.Lease {
		mayFetch := o.awaitSlot()
		if !mayFetch {
			return
		}
	}

	update.Trace = o.Trace
	g.engine().Transactions.StartUpdate(o.context(), o.meter, update, o.updated)
}

// updated receives the result of a conditional operation, and ends the operation.
func (o *Operation) updated(r coord.UpdateResult, err error) {
	defer panics.Handle(o.abort)
	if err == nil {
		err = responseError(r.Response, r.Duplicate)
	}
	o.Response = r.Response
	o.unchanged = r.Unchanged
	o.Follow = o.gate.engine().Follow(o.Tenant, o.Key)
	o.Number, _ = r.Response.(int64)
	o.Written(coord.WriteResult{
		Clock: r.Clock, Replicas: r.Replicas, Level: r.Level, Change: r.Change, Duplicate: r.Duplicate,
	}, err)
}
