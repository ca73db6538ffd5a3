package entry

import (
	"cmp"
	"context"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime/debug"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/entry/rejections"
)

// Call is one request of a client. The protocol sets Method and Source before Serve,
// and describes the request when it has received it.
type Call struct {
	Method *Method
	Source Source

	Tenant string // as sent, possibly invalid; empty if the request names none
	Key    string // likewise
	Target string // of an audited request: the tenant, TENANT:DATABASE, node or migration
	Plan   bool   // it changes nothing, although other requests for Method do

	// The result.
	NoEffect bool // a flush has deleted nothing
	Code     Code
	Reason   string        // of the error; empty if the request succeeded
	Err      error         // in full, which is not for clients
	Took     time.Duration // until the response; if it has many parts, until the first

	Caller *Caller // set before Serve if the connection was authenticated
	Began  time.Time

	id string
}

// Source is where a request came from. Its methods are called only if a log or
// a count of rejections needs the response.
type Source interface {
	// ID returns the id of the request; see RequestID.
	ID() string
	// Peer returns the address of the client.
	Peer() string
	// Protocol returns the listener that received the request.
	Protocol() rejections.Protocol
}

// RequestID returns the id of the request in logs and in the response to the client.
func (c *Call) RequestID() string {
	if c.id == "" {
		c.id = c.Source.ID()
	}
	return c.id
}

// maxRequestIDBytes is the size limit of a request id that a client chose.
const maxRequestIDBytes = 128

// RequestID returns the id that a client sent with its request if it is usable
// in logs, and a random id otherwise.
func RequestID(sent string) string {
	if sent == "" || len(sent) > maxRequestIDBytes {
		return RandomID()
	}
	for i := range len(sent) {
		if sent[i] < '!' || sent[i] > '~' {
			return RandomID()
		}
	}
	return sent
}

// RandomID returns 128 random bits in hexadecimal: unique, but not secret.
func RandomID() string {
	var id [16]byte
	binary.BigEndian.PutUint64(id[:8], rand.Uint64())
	binary.BigEndian.PutUint64(id[8:], rand.Uint64())
	return hex.EncodeToString(id[:])
}

// Serve serves one request: it authenticates the sender, calls handle within the timeout of the
// method, and reports the result. It returns the Failure for the client, or nil if the request
// succeeded. Handle receives the request, and calls c.Allow before it does anything else.
func (g *Gate) Serve(ctx context.Context, c *Call, token Token, handle func(context.Context) error) *Failure {
	c.Began = time.Now()
	var failure *Failure
	if err := g.serve(ctx, c, token, handle); err != nil {
		failure = c.fail(err)
		gone := left(ctx) || c.Code == Unavailable // the context of a closed connection may end a moment later
		if (c.Code == DeadlineExceeded || failure.Broken != nil) && gone && g.Traffic.Closed() == nil {
			c.Code = Canceled
		}
		if g.opts.Tracing != nil {
			g.opts.Tracing.Failed(ctx, c.Reason)
		}
	}
	g.report(c)
	return failure
}

// Fail reports a request that is rejected with err before it is served, and returns the
// Failure for the client. The protocol has set c.Began.
func (g *Gate) Fail(c *Call, err error) *Failure {
	failure := c.fail(err)
	g.report(c)
	return failure
}

// earlyCancel is how long before its deadline a request may be cancelled because of
// it: the client's clock runs ahead by the time that the request was sent.
const earlyCancel = 100 * time.Millisecond

// left reports whether the client has cancelled its request or is gone. That is no
// failure of the service, unlike a deadline that has passed.
func left(ctx context.Context) bool {
	deadline, ok := ctx.Deadline()
	return errors.Is(ctx.Err(), context.Canceled) && (!ok || time.Until(deadline) > earlyCancel)
}

// catch turns a panic into an error, so that it fails only this request.
func catch(err *error) {
	if fault := recover(); fault != nil {
		*err = fmt.Errorf("panic: %v\n%s", fault, debug.Stack())
	}
}

func (g *Gate) serve(ctx context.Context, c *Call, token Token, handle func(context.Context) error) (err error) {
	defer catch(&err)
	if c.Method.long {
		if err := g.Traffic.Closed(); err != nil {
			return err
		}
	} else {
		defer g.Traffic.Leave(1)
		if err := g.Traffic.Enter(1); err != nil {
			return err
		}
	}
	if c.Caller == nil {
		if c.Caller, err = g.Authenticate(token); err != nil {
			return err
		}
	}
	if c.Method.access == accessJoin {
		ctx = context.WithValue(ctx, callerKey{}, c.Caller)
	}
	if c.Method.long && c.Caller != nil {
		return c.Caller.whileValid(ctx, handle)
	}
	ctx, cancel := g.bound(ctx, c.Method)
	defer cancel()
	return handle(ctx)
}

// bound returns ctx with the timeout of a method.
func (g *Gate) bound(ctx context.Context, m *Method) (context.Context, context.CancelFunc) {
	switch {
	case m.long, m.deadlines:
		return ctx, func() {}
	case m.readOnly:
		return context.WithTimeout(ctx, g.opts.ReadTimeout)
	}
	return context.WithTimeout(ctx, g.opts.WriteTimeout)
}

// Allow fails if the caller's token does not permit the request.
func (c *Call) Allow() error { return c.Caller.allow(c.Method, c.Tenant, c.Target) }

// report reports a call that has ended.
func (g *Gate) report(c *Call) {
	if c.Took == 0 {
		c.Took = time.Since(c.Began)
	}
	if reason := c.rejection(); reason != "" {
		g.opts.Rejections.Add(c.Source.Protocol(), reason)
	}
	if g.opts.Observe != nil {
		g.opts.Observe(c)
	}
	if c.Method.access == accessAdmin || c.Method.access == accessJoin || c.Method == FlushKeys {
		g.audit.record(c)
	}
}

// rejection returns why a call that has ended was rejected. It is empty if the call was served, also
// if its key was absent, its condition was not met, or the cluster failed.
func (c *Call) rejection() rejections.Reason {
	switch c.Code {
	case Unauthenticated, PermissionDenied, InvalidArgument, ResourceExhausted:
		return cmp.Or(rejections.Reason(c.Reason), rejections.InvalidRequest) // a Broken error has no reason
	case NotFound, Unavailable:
		if c.Reason == "TENANT_NOT_FOUND" || c.Reason == "SHUTTING_DOWN" || c.Reason == "STARTING" {
			return rejections.Reason(c.Reason)
		}
	}
	return ""
}

// fail sets the result of a call that failed.
func (c *Call) fail(err error) *Failure {
	if broken := (*Broken)(nil); errors.As(err, &broken) {
		c.Code, c.Err = broken.Code, broken.Err
		return &Failure{Code: broken.Code, Broken: broken.Err}
	}
	v := judge(err)
	c.Code, c.Reason, c.Err = v.code, v.reason, err
	if v.kind == keyNotFound.kind && !c.Method.changesKeys() {
		return KeyNotFound
	}
	requestID := ""
	if v.code == Internal {
		requestID = c.RequestID()
	}
	failure := v.failure(err, c.Method.changesKeys(), requestID)
	if !c.Caller.seesNodes() {
		failure.Message = withoutNodes(err, failure.Message)
	}
	return failure
}

// Tracing records requests as spans. Its methods are safe for concurrent use, and
// fast, because they delay requests.
type Tracing interface {
	// Request starts to record a request for one key as part of the span in ctx.
	// It returns nil if the request is not sampled.
	Request(ctx context.Context, tenant, key string, level coord.Level) *coord.Trace
	// Failed adds the reason of an error to the span in ctx.
	Failed(ctx context.Context, reason string)
	// Operation starts a span for an operation that came with others. Parent is
	// the W3C traceparent that the client sent with the operation. If it is
	// empty, the parent is the span in ctx, if there is one. Both results are nil
	// if the operation is not sampled. Otherwise end is called with its result.
	Operation(ctx context.Context, parent, method, tenant, key string, level coord.Level) (t *coord.Trace, end func(code Code, reason string))
}
