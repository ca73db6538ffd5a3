package entry

import (
	"context"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/limit"
)

// Operation is a request for one key that came with others, in a batch or on a
// connection. It is checked, admitted, traced and reported like a request that
// came alone. The zero value is ready for use, and can be used again after
// Release. While the operation is in flight, the caller must not access it.
type Operation struct {
	// Caller, Source and Began are set before the start. The rest of Call is
	// set by the operation.
	Call
	// TooLarge is the error of a read whose value is larger than the client
	// accepts. It is set before the start. If it is nil, the response leaves out the value.
	TooLarge error
	// Group is the admitted request of which the operation is a part, or nil. It is set before the start.
	Group *Group

	// The response. Failure is nil if the operation succeeded.
	Failure  *Failure
	Write    coord.WriteResult
	Read     coord.ReadResult
	Number   int64        // after an increment
	Response any          // of the UpdateFunc of StartUpdate
	Omitted  bool         // the value is larger than the client accepts
	Trace    *coord.Trace // nil if nothing was recorded

	gate     *Gate
	pass     limit.Pass
	maxValue int
	raw      bool // as in KeyRequest
	held     int  // bytes of the value, as the limiter counts them
	endSpan  func(Code, string)
	waiter   Waiter
}

// Waiter is notified when an operation has ended. Ended is called once, from any
// goroutine, possibly before the start has returned. It must not block.
type Waiter interface{ Ended() }

// StartWrite starts a write or delete, and returns at once. Only its deadline
// ends it early: ctx belongs to the stream or batch, and only names its span.
// Parent is the W3C traceparent that came with the request, or empty.
func (g *Gate) StartWrite(ctx context.Context, o *Operation, r *KeyRequest, parent string, w Waiter) {
	o.Method = WriteKey
	if r.Delete {
		o.Method = DeleteKey
	}
	if r.conditional() {
		update, err := g.checkConditional(r, o.Began)
		g.startUpdate(ctx, o, r, update, parent, w, err)
		return
	}
	write, err := g.checkWrite(r, o.Began)
	if g.start(ctx, o, r, write.Level, write.Deadline, parent, w, err) {
		write.Trace = o.Trace
		g.engine().StartWrite(write, o)
	}
}

// StartRead starts a read in the same way. MaxValue is the size in bytes of the
// largest value that the client accepts, 0 if there is no limit.
func (g *Gate) StartRead(ctx context.Context, o *Operation, r *KeyRequest, maxValue int, parent string, w Waiter) {
	o.Method, o.maxValue, o.raw = ReadKey, maxValue, r.Raw
	read, err := g.checkRead(r, o.Began)
	if g.start(ctx, o, r, read.Level, read.Deadline, parent, w, err) {
		read.Trace = o.Trace
		g.engine().StartRead(read, o)
	}
}

// start admits an operation whose check returned err. It reports whether the
// engine may begin; otherwise the operation has ended.
func (g *Gate) start(ctx context.Context, o *Operation, r *KeyRequest, level coord.Level, deadline time.Time, parent string, w Waiter, err error) bool {
	if err == nil {
		err = o.Caller.mayReach(r.Tenant)
	}
	if err == nil && r.Trace != nil {
		err = o.Caller.MayTrace()
	}
	if err != nil {
		g.Reject(o, r, err, w)
		return false
	}
	o.gate, o.waiter, o.Tenant, o.Key, o.Trace = g, w, r.Tenant, r.Key, r.Trace
	if g.opts.Tracing != nil {
		if sampled, end := g.opts.Tracing.Operation(ctx, parent, o.Method.Name, r.Tenant, r.Key, level); sampled != nil {
			o.Trace, o.endSpan = sampled, end
		}
	}
	if o.Group != nil {
		o.pass = o.Group.enter(deadline)
		return true
	}
	stores := 0
	if !o.Method.readOnly {
		stores = r.stores()
	}
	if o.pass, err = g.limiter.Enter(r.Tenant, len(r.Value)+r.OtherBytes, stores, deadline); err != nil {
		o.end(err)
		return false
	}
	return true
}

// Reject ends an operation that was not started. The protocol has set o.Method if
// it calls Reject itself.
func (g *Gate) Reject(o *Operation, r *KeyRequest, err error, w Waiter) {
	o.gate, o.waiter = g, w
	// The response may be queued for a long time, so it must not retain large invalid fields.
	o.Tenant, o.Key = clip(r.Tenant, coord.MaxTenantBytes), clip(r.Key, coord.MaxKeyBytes)
	o.end(err)
}

// clip copies the beginning of s.
func clip(s string, most int) string { return strings.Clone(s[:min(len(s), most)]) }

var _ coord.Waiter = (*Operation)(nil)

// Written takes the engine's response to a write or delete.
func (o *Operation) Written(r coord.WriteResult, err error) {
	o.gate.limiter.Leave(o.pass, 0, err)
	o.Write = r
	o.end(err)
}

// Found takes the engine's response to a read.
func (o *Operation) Found(r coord.ReadResult, err error) {
	limiter := o.gate.limiter
	limiter.Leave(o.pass, len(r.Value), err)
	if r.Type != coord.TypeString && !o.raw && (o.maxValue == 0 || len(r.Value) <= o.maxValue) {
		r, err = showRead(r)
	}
	if o.maxValue != 0 && len(r.Value) > o.maxValue {
		if o.TooLarge != nil {
			r, err = coord.ReadResult{}, o.TooLarge
		} else {
			r.Value, o.Omitted = nil, true
		}
	}
	account := limiter.AccountOf(o.pass)
	if !account.MayKeep(len(r.Value)) {
		r, err = coord.ReadResult{}, ErrNoMemory
	}
	o.held = len(r.Value)
	account.Hold(o.held)
	o.Read = r
	o.end(err)
}

func (o *Operation) end(err error) {
	if err != nil {
		o.Failure = o.fail(err)
	}
	if o.Group != nil {
		o.Group.ended(o)
	}
	o.gate.report(&o.Call)
	if o.endSpan != nil {
		o.endSpan(o.Code, o.Reason)
	}
	o.waiter.Ended()
}

// Release drops the operation when its response was sent, or never will be.
func (o *Operation) Release() {
	if o.held > 0 {
		o.gate.limiter.AccountOf(o.pass).Hold(-o.held)
	}
	*o = Operation{}
}
