package entry

import (
	"bytes"
	"context"
	"errors"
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

// rejectedError is the error of a conditional operation that the value of the key did not
// permit. The key stays as it is. An UpdateFunc returns it as its response.
type rejectedError struct {
	kind    error
	text    string
	current *Current      // nil for a lease
	holder  string        // of a lease
	after   time.Duration // when a lease ends if it is not renewed
}

func (r *rejectedError) Error() string { return r.kind.Error() + ": " + r.text }
func (r *rejectedError) Unwrap() error { return r.kind }

// Current is the value that did not permit a conditional operation.
type Current struct {
	Absent  bool
	Value   []byte // see Show
	Type    string `json:",omitempty"` // see TypeName
	Omitted bool   // there is a value, but it is not included
	Version string // empty if there is no value
}

// maxCurrent is the size limit of Current.Value in bytes. Some clients accept only 8
// KiB of metadata, which is where gRPC puts it.
const maxCurrent = coord.ShortValueBytes

// currentOf describes what an UpdateFunc has found.
func currentOf(found *coord.State) *Current {
	if !found.Exists {
		return &Current{Absent: true}
	}
	c := &Current{Version: found.Change.String(), Type: TypeName(found.Type), Omitted: true}
	// The engine only fetches large values for functions that need them.
	if found.Value != nil {
		c.Value, c.Omitted = Show(found.Type, found.Value, maxCurrent)
		c.Value = bytes.Clone(c.Value)
	}
	return c
}

// StartUpdate starts a conditional operation like StartWrite. The response of the UpdateFunc is
// o.Response. The function does not get the value if r.Delete is set. The quota counts
// what the function stores, whatever r.Value is.
func (g *Gate) StartUpdate(ctx context.Context, o *Operation, r *KeyRequest, update coord.UpdateFunc, parent string, w Waiter) {
	o.Method = WriteKey
	if r.Delete {
		o.Method = DeleteKey
	}
	r.Frees = true
	write, err := g.Checker.write(r, o.Began)
	var request coord.UpdateRequest
	if err == nil {
		request, err = g.Checker.updateRequest(r, &write, update)
		request.NeedsValue = !r.Delete
	}
	g.startUpdate(ctx, o, r, request, parent, w, err)
}

// startUpdate starts an operation whose check returned update and err.
func (g *Gate) startUpdate(ctx context.Context, o *Operation, r *KeyRequest, update coord.UpdateRequest, parent string, w Waiter, err error) {
	if g.start(ctx, o, r, update.Level, &update.Deadline, parent, w, err) {
		update.Trace = o.Trace
		g.engine().Transactions.StartUpdate(o.context(), update, o.updated)
	}
}

// updated takes the engine's response to a conditional operation.
func (o *Operation) updated(r coord.UpdateResult, err error) {
	if err == nil {
		err, _ = r.Response.(error)
	}
	o.Response = r.Response
	o.Number, _ = r.Response.(int64)
	o.Written(coord.WriteResult{Clock: r.Clock, Replicas: r.Replicas, Level: r.Level, Change: r.Change, Duplicate: r.Duplicate}, err)
}
