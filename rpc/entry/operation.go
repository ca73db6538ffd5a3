package entry

import (
	"cmp"
	"context"
	"strings"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/panics"
	"github.com/pairdb/coordinator/rpc/internal/convert"
	"github.com/pairdb/coordinator/rpc/limit"
)

// Operation is one asynchronous request, usually of a batch or stream. The zero value is ready for use, and Release
// makes an Operation reusable. The protocol must not access an Operation that is in flight.
type Operation struct {
	// The protocol sets Caller, Source and Began before the start. The operation sets the rest of Call.
	Call
	// TooLarge is the error for a read of a larger value than the client accepts. If the protocol leaves
	// TooLarge nil, the response omits such a value instead.
	TooLarge error
	// Group is the admitted request that the operation belongs to, or nil. The protocol sets Group before the start.
	Group *Group

	// The following fields hold the response. Failure is nil if the operation succeeded.
	Failure  *Failure
	Write    coord.WriteResult
	Read     coord.ReadResult
	Number   int64        // Number is the result of an increment.
	Response any          // Response is what the function of an update or transaction returned.
	Follow   string       // Follow is the result of Engine.Follow for an update or transaction, even a failed one.
	Omitted  bool         // Omitted means that the value is larger than the client accepts.
	Trace    *coord.Trace // Trace is nil if nothing was recorded.

	// blocking is the context of a caller that waits for the result, as Gate.Write does. Otherwise blocking is nil.
	blocking context.Context
	gate     *Gate
	pass     limit.Pass
	left     atomic.Bool
	deadline time.Time
	maxValue int
	raw      bool // raw is set if a collection is returned as stored, not as JSON.
	keyed    bool // keyed is set if the request has an idempotency key.
	held     int  // held is how many bytes of the read value count against the tenant's memory.
	endSpan  func(Code, string)
	waiter   Waiter
}

// Waiter learns that an operation has ended. Ended is called once, from any goroutine, possibly before the
// Start method has returned. Ended must not block.
type Waiter interface{ Ended() }

// StartWrite starts a write or delete. Only the deadline ends the operation early. The context of the stream or batch,
// ctx, only supplies the span. parent is the request's W3C traceparent, or empty.
//
// If limit.Limiter.MayWait is true, StartWrite may block for a little over a second, for the tenant's limits, stored
// size, or a slot (see limit.Limiter.AwaitSlot). A goroutine that serves several tenants must not make such a call.
func (g *Gate) StartWrite(ctx context.Context, o *Operation, r *KeyRequest, parent string, w Waiter) {
	o.Method = r.WriteMethod()
	defer panics.Handle(func(fault error) { g.abort(o, w, fault) })
	if r.conditional() {
		update, err := g.Checker.conditional(r, o.Began)
		g.startUpdate(ctx, o, r, update, parent, w, err)
		return
	}
	write, err := g.Checker.write(r, o.Began)
	if g.start(ctx, o, r, write.Level, &write.Deadline, parent, w, err) {
		write.Trace = o.Trace
		if !g.limiter.HasQuota(&o.pass, r.Tenant) || o.Group != nil && o.Group.reserved ||
			g.limiter.Reserve(r.Tenant, g.Checker.mostNeed(r, len(r.Value))) {
			g.engine().StartWrite(o.context(), write, o)
		} else if o.awaitSlot(r) {
			(&replacement{o, write}).start()
		}
	}
}

// StartRead starts a read like StartWrite. The client accepts values of at most maxValue bytes; 0 means no limit.
func (g *Gate) StartRead(ctx context.Context, o *Operation, r *KeyRequest, maxValue int, parent string, w Waiter) {
	o.Method, o.maxValue, o.raw = ReadKey, maxValue, r.Raw
	defer panics.Handle(func(fault error) { g.abort(o, w, fault) })
	read, err := g.Checker.read(r, o.Began)
	if g.start(ctx, o, r, read.Level, &read.Deadline, parent, w, err) && o.awaitSlot(r) {
		read.Trace, o.deadline = o.Trace, read.Deadline
		g.engine().Transactions.StartRead(o.context(), read, o)
	}
}

// start checks an operation against the caller's rights and the tenant's limits, and sets up tracing. err
// is the result of validation. If start returns false, the operation has already failed. If a caller waits for the
// result, start lowers the deadline to that of the caller's context.
func (g *Gate) start(
	ctx context.Context, o *Operation, r *KeyRequest, level coord.Level,
	deadline *time.Time, parent string, w Waiter, err error,
) bool {
	if err == nil {
		err = g.Checker.scope(o.Caller, r.Tenant).permit(r.space, r.Key, o.Method != ReadKey)
	}
	if err == nil && r.Trace != nil {
		err = o.Caller.MayTrace()
	}
	if err != nil {
		g.Reject(o, r, err, w)
		return false
	}
	o.gate, o.waiter, o.Tenant, o.Key, o.Trace = g, w, r.Tenant, r.Key, r.Trace
	o.keyed = r.IdempotencyKey != ""
	o.sample(ctx, parent, level)
	if o.blocking != nil {
		r.Trace, *deadline = o.Trace, limit.Earlier(ctx, *deadline)
	}
	switch {
	case o.Group != nil:
		o.pass = o.Group.enter(*deadline)
	case r.renewsLease:
		o.pass, err = g.limiter.EnterRenewal(r.Tenant, *deadline)
	default:
		o.pass, err = g.limiter.Enter(r.Tenant, len(r.Value)+r.OtherBytes, *deadline)
	}
	if err != nil {
		o.end(err)
	} else if r.space == ofKeys {
		g.Sample.Add(r.Tenant, r.Key, !o.Method.readOnly, o.Began)
	}
	return err == nil
}

// awaitSlot waits until an admitted operation may fetch a value. If the result is false, the operation has ended with
// a rejection. Only a tenant with a limit of bytes per second waits, which slows down the caller's connection.
func (o *Operation) awaitSlot(r *KeyRequest) bool {
	allowed := len(r.Value) + r.OtherBytes
	if o.Group != nil {
		allowed = o.Group.demand.Bytes + limit.MaxRequestDebt
	}
	err := o.gate.limiter.AwaitSlot(&o.pass, allowed)
	if err != nil {
		o.leave(err)
		o.end(err)
	}
	return err == nil
}

// sample replaces o.Trace if the operation is chosen for tracing. If a caller waits for the result, ctx already has a span.
func (o *Operation) sample(ctx context.Context, parent string, level coord.Level) {
	var sampled *coord.Trace
	switch tracing := o.gate.opts.Tracing; {
	case tracing == nil:
	case o.blocking != nil:
		sampled = tracing.Request(ctx, o.Tenant, o.Key, level)
	default:
		sampled, o.endSpan = tracing.Operation(ctx, parent, o.Method.Name, o.Tenant, o.Key, level)
	}
	o.Trace = cmp.Or(sampled, o.Trace)
}

// context returns the context in which the operation runs. Only a caller that waits for the result can cancel it.
func (o *Operation) context() context.Context {
	switch {
	case o.blocking != nil:
		return o.blocking
	case o.Caller != nil:
		return &o.Caller.operations
	}
	return context.Background()
}

// Reject ends an operation that was not started. A protocol that calls Reject must set o.Method first.
func (g *Gate) Reject(o *Operation, r *KeyRequest, err error, w Waiter) {
	o.gate, o.waiter = g, w
	// Truncate the tenant and key of a rejected request, which may be huge, because the response may be queued for long.
	o.Tenant, o.Key = clip(r.Tenant, coord.MaxTenantBytes), clip(r.Key, coord.MaxKeyBytes)
	o.end(err)
}

func clip(s string, most int) string { return strings.Clone(convert.Shorten(s, most)) }

var _ coord.Waiter = (*Operation)(nil)

// Written receives the result of a write or delete, and ends the operation.
func (o *Operation) Written(r coord.WriteResult, err error) {
	o.leave(err)
	o.Write = r
	if o.keyed {
		err = doubtCopies(err)
	}
	o.end(err)
}

// Found receives the result of a read, and ends the operation.
func (o *Operation) Found(r coord.ReadResult, err error) {
	defer panics.Handle(o.abort)
	o.leave(err)
	if r.Type != coord.TypeString && !o.raw && (o.maxValue == 0 || len(r.Value) <= o.maxValue) {
		if len(r.Value) > coord.ShortValueBytes {
			go o.showAside(r)
			return
		}
		r, err = showRead(r)
	}
	o.keep(&r, err)
}

// showAside converts a large collection to JSON within the tenant's share of the CPU. showAside needs its own
// goroutine, because all tenants share the goroutine that calls Found.
func (o *Operation) showAside(r coord.ReadResult) {
	defer panics.Handle(o.abort)
	var err error
	refused := o.gate.limiter.Compute(o.context(), o.Tenant, o.deadline, len(r.Value), func() { r, err = showRead(r) })
	if refused != nil {
		r, err = coord.ReadResult{}, refused
	}
	o.keep(&r, err)
}

// keep ends a read with a result, if the client accepts the value and the tenant has the memory.
func (o *Operation) keep(r *coord.ReadResult, err error) {
	if o.maxValue != 0 && len(r.Value) > o.maxValue {
		if o.TooLarge != nil {
			*r, err = coord.ReadResult{}, o.TooLarge
		} else {
			r.Value, o.Omitted = nil, true
		}
	}
	account := o.gate.limiter.AccountOf(o.pass)
	if !account.MayKeep(len(r.Value)) {
		*r, err = coord.ReadResult{}, limit.ErrNoMemory
	}
	o.held = len(r.Value)
	account.Hold(o.held)
	o.Read = *r
	o.end(err)
}

// leave tells the limiter, at most once, that the operation is no longer in flight.
func (o *Operation) leave(err error) {
	if !o.left.Swap(true) {
		o.gate.limiter.Leave(o.pass, 0, err)
	}
}

// end reports the operation, and tells the waiter. No panic leaves end, because the caller would end the operation a
// second time, when it may already serve another request.
func (o *Operation) end(err error) {
	defer panics.Handle(o.gate.ReportPanic)
	defer o.waiter.Ended()
	defer panics.Handle(o.failUnreported)
	if o.blocking != nil { // A blocking call such as Gate.Write leaves it to Gate.Serve to convert and report the error.
		o.Err = err
		return
	}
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
}

// Release frees the operation's memory. The protocol calls Release after sending or dropping the response.
func (o *Operation) Release() {
	if o.held > 0 {
		o.gate.limiter.AccountOf(o.pass).Hold(-o.held)
	}
	*o = Operation{}
}
