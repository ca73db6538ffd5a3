package entry

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// Why the value of a key did not permit an operation.
var (
	errConditionNotMet = errors.New("condition not met")
	errNotANumber      = errors.New("not a number")
	errOutOfBounds     = errors.New("out of bounds")
	errLeaseHeld       = errors.New("lease held")
)

// refused is the error of a conditional operation that the value of the key did not
// permit. The key stays as it is. An EditFunc returns it as its answer.
type refused struct {
	kind    error
	text    string
	current *Current      // nil for a lease
	holder  string        // of a lease
	after   time.Duration // when a lease ends if it is not renewed
}

func (r *refused) Error() string { return r.kind.Error() + ": " + r.text }
func (r *refused) Unwrap() error { return r.kind }

// Current is the value that did not permit a conditional operation.
type Current struct {
	Absent  bool
	Value   []byte
	Omitted bool   // there is a value, but it is not included
	Version string // empty if there is no value
}

// maxCurrent is the size limit of Current.Value in bytes. Some clients accept only 8
// KiB of metadata, which is where gRPC puts it.
const maxCurrent = 4 << 10

// currentOf describes what an EditFunc has found.
func currentOf(found *coord.State) *Current {
	if !found.Exists {
		return &Current{Absent: true}
	}
	c := &Current{Version: found.Change.String()}
	// The engine only fetches large values for functions that need them.
	if c.Omitted = found.Value == nil || len(found.Value) > maxCurrent; !c.Omitted {
		c.Value = bytes.Clone(found.Value)
	}
	return c
}

// editRequest returns write as a conditional operation. Arguments are those of edit that the
// request does not contain as Value, Delete or TTLSeconds.
func editRequest(r *KeyRequest, write *coord.WriteRequest, edit coord.UpdateFunc, arguments ...any) (coord.UpdateRequest, error) {
	if r.Consistency == coord.One.String() {
		return coord.UpdateRequest{}, fmt.Errorf("%w: consistency is one, want quorum or all for an operation that depends on the current value", coord.ErrInvalidRequest)
	}
	request := coord.UpdateRequest{
		Tenant: write.Tenant, Key: write.Key, Update: edit, Level: max(write.Level, coord.Quorum), Deadline: write.Deadline,
	}
	return request, keyed(&request, r.IdempotencyKey, append(arguments, r.Value, r.Delete, r.TTLSeconds)...)
}

// edit carries out a conditional operation. An answer of the EditFunc that is an error
// becomes the error of the operation.
func (g *Gate) edit(ctx context.Context, r *KeyRequest, edit coord.UpdateRequest) (result coord.UpdateResult, err error) {
	edit.Trace, edit.Deadline = g.trace(ctx, r, edit.Level), earlier(ctx, edit.Deadline)
	stores := r.stores()
	if edit.Lease { // leases do not count as stored
		stores = 0
	}
	pass, err := g.limiter.Enter(r.Tenant, len(r.Value), stores, edit.Deadline)
	if err != nil {
		return coord.UpdateResult{}, err
	}
	defer func() { g.limiter.Leave(pass, 0, err) }()
	if result, err = g.engine.Update(ctx, edit); err == nil {
		err, _ = result.Response.(error)
	}
	return result, err
}

// StartUpdate starts a conditional operation like StartWrite. The answer of the EditFunc is
// o.Answer. The function does not get the value if r.Delete is set.
func (g *Gate) StartUpdate(ctx context.Context, o *Operation, r *KeyRequest, edit coord.UpdateFunc, parent string, w Waiter) {
	o.Method = WriteKey
	if r.Delete {
		o.Method = DeleteKey
	}
	write, err := g.checkWrite(r, o.Began)
	var request coord.UpdateRequest
	if err == nil {
		request, err = editRequest(r, &write, edit)
		request.NeedsValue = !r.Delete
	}
	g.startEdit(ctx, o, r, request, parent, w, err)
}

// startEdit starts an operation whose check returned edit and err.
func (g *Gate) startEdit(ctx context.Context, o *Operation, r *KeyRequest, edit coord.UpdateRequest, parent string, w Waiter, err error) {
	if g.start(ctx, o, r, edit.Level, edit.Deadline, parent, w, err) {
		edit.Trace = o.Trace
		g.engine.StartUpdate(edit, o.edited)
	}
}

// edited takes the engine's answer to a conditional operation.
func (o *Operation) edited(r coord.UpdateResult, err error) {
	if err == nil {
		err, _ = r.Response.(error)
	}
	o.Answer = r.Response
	o.Number, _ = r.Response.(int64)
	o.Written(written(&r), err)
}

// written returns the answer to a conditional operation as that to a write.
func written(r *coord.UpdateResult) coord.WriteResult {
	return coord.WriteResult{Clock: r.Clock, Replicas: r.Replicas, Level: r.Level, Change: r.Change, Duplicate: r.Duplicate}
}
