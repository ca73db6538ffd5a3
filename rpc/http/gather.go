package http

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"github.com/pairdb/coordinator/coord/panics"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/internal/steps"
	"github.com/pairdb/coordinator/rpc/limit"
)

const (
	gatherPath = "/v1/tenants/{tenant}/batch/calls"
	sharedPath = "/v1/batch/calls"
	jsonLines  = "application/x-ndjson"
	// linger is how long a result waits for the others, because a write to the socket costs as much as a call.
	linger = 5 * time.Millisecond
)

// callResult is one line of the response to gathered calls.
type callResult struct {
	Index        int      `json:"index" doc:"of the call; the lines are in the order in which the calls end"`
	Error        *failure `json:"error,omitempty"`
	Status       int      `json:"status,omitempty" doc:"the HTTP status of error"`
	Version      string   `json:"version,omitempty" doc:"with CONDITION_NOT_MET: the current version"`
	Value        []byte   `json:"value,omitzero"`
	ValueOmitted bool     `json:"value_omitted,omitempty" doc:"the value has more than 64 KiB, or the page more than 256 KiB: get it separately"`
	ExpiresAtMs  int64    `json:"expires_at_ms,omitempty"`
	UpdatedAt    int64    `json:"updated_at,omitempty" doc:"of the last write, in milliseconds since 1970"`
	Type         string   `json:"type,omitempty" doc:"hash, set, zset or list; absent for a string"`
	IsDuplicate  bool     `json:"is_duplicate,omitempty"`
	Follow       string   `json:"follow,omitempty" doc:"as the header PairDB-Follow"`

	Transaction *transactOutputBody  `json:"transaction,omitempty"`
	Increment   *incrementOutputBody `json:"increment,omitempty"`
	Page        *listOutputBody      `json:"page,omitempty" doc:"of a listing or a query: at most 128 keys"`
}

// gather adds the routes on which unrelated calls share a request. Each route has its own path, so that a coordinator
// that does not know it runs none of the calls.
//
// A process that serves 200 tenants rarely has two calls for the same one, so the calls of several tenants may share a
// request. The request needs only a valid token, and each call is authorized and limited for its own tenant. The price
// is that a proxy cannot tell from the URL whose calls it carries, so the route with one tenant stays.
func (s *service) gather(api huma.API) {
	describe := func(id, path, summary string) huma.Operation {
		operation := route(id, http.MethodPost, path, summary, 0)
		operation.MaxBodyBytes = maxGatherBytes
		operation.Responses = responses[callResult](api, jsonLines)
		return operation
	}

	ofOne := describe("batch-calls", gatherPath, "Run independent calls, and stream the results")
	registerRaw[gatheredCalls](api, ofOne, func(_ context.Context, in *gatherInput) (*huma.StreamResponse, error) {
		return s.serveCalls(in, entry.BatchCalls), nil
	})
	ofMany := describe("shared-calls", sharedPath, "Run independent calls of several tenants, and stream the results")
	registerRaw[gatheredCalls](api, ofMany, func(_ context.Context, in *sharedInput) (*huma.StreamResponse, error) {
		return s.serveCalls(in, entry.SharedCalls), nil
	})
}

// callsInput is a request of gathered calls.
type callsInput interface {
	input
	calls() ([]*gatheredCall, error)
}

// serveCalls returns the response that runs the calls of a request.
func (s *service) serveCalls(in callsInput, method *entry.Method) *huma.StreamResponse {
	return streamed(func(r *http.Request, w http.ResponseWriter) {
		headers := in.headers()
		headers.RequestID = entry.RequestID(headers.RequestID) // All calls share one id.
		g := &gathering{gate: s.gate, in: in, w: w}
		err := s.serve(r.Context(), in, method.Name, g.run)
		if failed, ok := errors.AsType[*failure](err); ok {
			failed.write(w)
		}
	})
}

// gathering serves one request of gathered calls. Unlike the operations of package batch, each call is admitted
// alone and for its own tenant, has its own deadline, and waits for no other.
type gathering struct {
	gate     *entry.Gate
	in       callsInput
	w        http.ResponseWriter
	exchange *exchange
	ended    chan *gathered // ended has room for all calls.
}

// run starts all calls, and returns when all have ended, even if the client has left. After an error, none has run.
func (g *gathering) run(ctx context.Context) error {
	calls, err := g.in.calls()
	if err != nil {
		return err
	}
	g.exchange = exchangeOf(ctx)
	g.ended = make(chan *gathered, len(calls))
	request := entry.CallOf(ctx)
	now := time.Now()
	last := entry.LastToGather(calls, (*gatheredCall).isPlainWrite)
	for i, c := range calls {
		o := &gathered{gathering: g, index: i, more: i < last && c.Tenant == calls[last].Tenant}
		o.Source = request.Source
		o.Caller = request.Caller
		o.Began = now
		if c.mayWait(g.gate.Limiter()) {
			go o.startOrReject(ctx, c)
		} else {
			o.startOrReject(ctx, c)
		}
	}
	g.respond(len(calls))
	return nil
}

// respond sends the results as the calls end. Writes fail only if the client is gone, so their errors are ignored.
func (g *gathering) respond(calls int) {
	g.w.Header().Set("Content-Type", jsonLines)
	g.w.Header().Set("X-Accel-Buffering", "no") // This header stops nginx from buffering results.
	g.w.WriteHeader(http.StatusOK)
	var lines bytes.Buffer
	encoder := json.NewEncoder(&lines)
	var due <-chan time.Time
	for calls > 0 {
		select {
		case o := <-g.ended:
			calls--
			_ = encoder.Encode(o.result()) // Encoding a result into a buffer cannot fail.
			o.Release()
			if calls == 0 || lines.Len() > limit.Large {
				_, _ = lines.WriteTo(g.w)
			}
			if due == nil {
				due = time.After(linger)
			}
		case <-due:
			due = nil
			_, _ = lines.WriteTo(g.w)
			_ = http.NewResponseController(g.w).Flush()
		}
	}
}

// gathered is the operation of one call.
type gathered struct {
	entry.Operation
	gathering *gathering
	index     int
	more      bool           // more is as in coord.WriteRequest.
	program   *steps.Program // program is nil except in a transaction.
	listing   *entry.Listing // listing is nil except in a listing.
}

// startOrReject starts the operation, or ends it if the call is invalid, or if decoding the call panics.
func (o *gathered) startOrReject(ctx context.Context, c *gatheredCall) {
	g := o.gathering
	reject := func(err error) {
		g.gate.Reject(&o.Operation, &entry.KeyRequest{Tenant: c.Tenant, Key: c.Key}, err, o)
	}
	defer panics.Handle(reject)
	if err := o.start(ctx, c); err != nil {
		reject(err)
	}
}

// start starts the operation, or returns why the call is invalid.
func (o *gathered) start(ctx context.Context, c *gatheredCall) (err error) {
	if o.Method, err = c.method(); err != nil {
		return err
	}

	r := new(entry.KeyRequest)
	a := entry.Arguments{MaxValue: limit.Large, Traceparent: c.Traceparent}
	switch o.Method {
	case entry.Transact:
		a.Transaction, err = o.prepareTransaction(ctx, c)
	case entry.IncrementKey:
		r, a.Increment, err = c.message(c.Increment).increment()
	case entry.ListKeys, entry.QueryKeys:
		o.listing = &entry.Listing{Range: c.keysOf(c.Tenant), PageSize: c.PageSize, Query: c.query()}
		a.Listing = o.listing
	default:
		r, err = c.keyRequest()
	}
	if err != nil {
		return err
	}

	r.Timeout = o.timeout(ctx, c)
	r.More = o.more
	o.gathering.gate.Start(ctx, &o.Operation, r, a, o)
	return nil
}

func (o *gathered) prepareTransaction(ctx context.Context, c *gatheredCall) (_ *entry.Transaction, err error) {
	// Decoding takes a CPU slot of the tenant, which a stranger must not be able to use up.
	if err := o.Caller.May(c.Tenant); err != nil {
		return nil, err
	}
	if o.program, err = c.message(c.Transaction).prepare(ctx, o.gathering.gate); err != nil {
		return nil, err
	}
	return &o.program.Transaction, nil
}

// timeout returns what is left of the call's timeout and of the request's. The result is never 0, which means none.
func (o *gathered) timeout(ctx context.Context, c *gatheredCall) time.Duration {
	timeout := responseTimeout
	if c.TimeoutMs > 0 {
		timeout = time.Duration(c.TimeoutMs) * time.Millisecond
	}
	deadline := limit.Earlier(ctx, o.gathering.exchange.arrived.Add(timeout))
	return max(deadline.Sub(o.Began), 1)
}

// Ended implements entry.Waiter.
func (o *gathered) Ended() {
	defer func() { o.gathering.ended <- o }() // The response waits for every call, even after a panic.
	if o.program != nil && o.Failure == nil {
		o.HoldResponse(o.program.Response().SizeVT())
	}
}

func (o *gathered) result() (r *callResult) {
	defer panics.Handle(func(fault error) {
		r = &callResult{Index: o.index, Error: rejection(o.gathering.gate.Fail(&o.Call, fault), o.RequestID())}
		r.Status = r.Error.status
	})
	r = &callResult{Index: o.index, Follow: o.Follow}
	switch {
	case o.Failure != nil:
		r.Error = rejection(o.Failure, o.RequestID())
		r.Status = r.Error.status
		r.Version = r.Error.headers.Get(versionHeader)
	case o.program != nil:
		r.Transaction = new(transactBody(o.program.Response()))
	case o.Method == entry.IncrementKey:
		r.Increment = new(incrementBody(o.Number, &o.Write))
	case o.Omitted:
		r.ValueOmitted = true
	case o.Method == entry.QueryKeys:
		r.Page = new(matchesBody(&o.listing.Page))
	case o.Method == entry.ListKeys:
		r.Page = new(listBody(&o.listing.Page.KeysPage, o.listing.Page.NextToken))
	case o.Method == entry.ReadKey:
		r.Value = notNull(o.Read.Value)
		r.Type = entry.TypeName(o.Read.Type)
		r.Version = o.Read.Change.String()
		r.ExpiresAtMs = entry.Milliseconds(o.Read.Expires)
		r.UpdatedAt = o.Read.UpdatedAt.UnixMilli()
	default:
		r.Version = o.Write.Change.String()
		r.IsDuplicate = o.Write.Duplicate
	}
	return r
}
