package http

import (
	"context"
	"net/http"
	"reflect"
	"time"

	"github.com/danielgtaylor/huma/v2"
	"github.com/danielgtaylor/huma/v2/adapters/humago"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/rejections"
	"github.com/pairdb/coordinator/rpc/entry/web"
	"github.com/pairdb/coordinator/rpc/internal/convert"
)

// Request holds the headers that clients may send with every request. Embedded input types must be exported,
// because huma ignores the fields of unexported types.
type Request struct {
	Authorization string `header:"Authorization" hidden:"true"` // See describeTokens.
	RequestID     string `header:"X-Request-ID" doc:"an id for logs; the coordinator makes one if there is none"`
	Traceparent   string `header:"Traceparent" doc:"the W3C trace context that the coordinator continues"`
	TimeoutMs     int64  `header:"PairDB-Timeout-Ms" minimum:"1" doc:"shortens the coordinator's deadline, counted from the arrival of the headers; streams of events ignore it"`
}

// peerKey is the context key for the client's address.
type peerKey struct{}

// source is the entry.Source of a request.
type source struct {
	ctx context.Context
	*Request
}

func (s source) ID() string { return entry.RequestID(s.RequestID) }

func (s source) Peer() string {
	peer, _ := s.ctx.Value(peerKey{}).(string)
	return peer
}

// Protocol implements entry.Source.
func (source) Protocol() rejections.Protocol { return rejections.HTTP }

// about names the tenant, key and administered object (such as a node) of a request, for access checks and logs.
type about struct{ tenant, key, target string }

// input is the decoded request of a route.
type input interface {
	headers() *Request
	about() about
}

func (r *Request) headers() *Request { return r }
func (*Request) about() about        { return about{} }

// served returns a handler for huma that runs handle inside service.serve. The function handle fills the response.
func served[I input, O any](
	s *service, rpc string, handle func(context.Context, I, *O) error,
) func(context.Context, I) (*O, error) {
	return func(ctx context.Context, in I) (*O, error) {
		out := new(O)
		return out, s.serve(ctx, in, rpc, func(ctx context.Context) error { return handle(ctx, in, out) })
	}
}

// streamed returns a response that handle writes by itself.
func streamed(handle func(*http.Request, http.ResponseWriter)) *huma.StreamResponse {
	return &huma.StreamResponse{Body: func(ctx huma.Context) { handle(humago.Unwrap(ctx)) }}
}

// responses describes a successful response whose body, lines or events are the JSON of T.
func responses[T any](api huma.API, contentTypes ...string) map[string]*huma.Response {
	schema := api.OpenAPI().Components.Schemas.Schema(reflect.TypeFor[T](), true, "")
	content := map[string]*huma.MediaType{}
	for _, name := range contentTypes {
		content[name] = &huma.MediaType{Schema: schema}
	}
	return map[string]*huma.Response{"200": {Content: content}}
}

// serve authenticates the sender and runs handle, under the access rule and metrics of the equivalent gRPC method.
func (s *service) serve(
	ctx context.Context, in input, rpc string, handle func(context.Context) error,
) error {
	if ms := in.headers().TimeoutMs; ms > 0 && ms < responseTimeout.Milliseconds() {
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(ctx,
			exchangeOf(ctx).arrived.Add(time.Duration(ms)*time.Millisecond))
		defer cancel()
	}
	return s.serveCall(ctx, in, rpc, func(ctx context.Context, _ *entry.Call) error { return handle(ctx) })
}

// serveCall is like serve, but ignores the client's timeout, and also passes the entry.Call to handle.
func (s *service) serveCall(
	ctx context.Context, in input, rpc string, handle func(context.Context, *entry.Call) error,
) error {
	r := in.headers()
	a := in.about()
	call := entry.Call{
		Method: entry.MethodNamed(rpc), Source: source{ctx, r},
		Tenant: convert.Shorten(a.tenant, coord.MaxTenantBytes), Key: convert.Shorten(a.key, coord.MaxKeyBytes),
		Target: convert.Shorten(a.target, coord.MaxIDBytes),
	}
	if s.tracing != nil {
		var end func(entry.Code, string)
		ctx, end = s.tracing.Serve(ctx, r.Traceparent, rpc)
		defer func() { end(call.Code, call.Reason) }()
	}
	x := exchangeOf(ctx)
	x.gated = true
	failed := s.gate.Serve(ctx, &call, web.Token(r.Authorization), func(ctx context.Context) error {
		if err := call.Allow(); err != nil {
			return err
		}
		if a.tenant != "" {
			x.tenant = s.gate.Limiter().Account(call.Tenant)
		}
		return handle(ctx, &call)
	})
	if failed != nil {
		return rejection(failed, call.RequestID())
	}
	return nil
}

// reportContention adds entry.Operation.Follow to the response, whether or not the request fails.
func reportContention(ctx context.Context, follow string) {
	if w := exchangeOf(ctx).ResponseWriter; w != nil && follow != "" {
		w.Header().Set("PairDB-Follow", follow)
	}
}

// route describes a route for huma, with the common body limits. Huma adds the error response to the description.
func route(id, method, path, summary string, status int) huma.Operation {
	return huma.Operation{
		OperationID: id, Method: method, Path: path, Summary: summary, DefaultStatus: status,
		MaxBodyBytes: maxBody, BodyReadTimeout: bodyTimeout,
	}
}
