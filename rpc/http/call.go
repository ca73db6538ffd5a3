package http

import (
	"context"

	"github.com/danielgtaylor/huma/v2"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/rejections"
	"github.com/pairdb/coordinator/rpc/entry/web"
)

// Request is what clients may send with every request. Types that others embed are exported,
// because the library ignores the fields of others.
type Request struct {
	Authorization string `header:"Authorization" doc:"Bearer TOKEN, if the coordinator requires tokens"`
	RequestID     string `header:"X-Request-ID" doc:"an id for logs; the coordinator makes one if there is none"`
}

// peerKey is the key of the client's address in the context of a request.
type peerKey struct{}

// source is the entry.Source of a request.
type source struct {
	ctx context.Context
	id  string
}

func (s source) ID() string { return entry.RequestID(s.id) }

func (s source) Peer() string {
	peer, _ := s.ctx.Value(peerKey{}).(string)
	return peer
}

// Protocol implements entry.Source.
func (source) Protocol() rejections.Protocol { return rejections.HTTP }

func (r *Request) token() entry.Token { return web.Token(r.Authorization) }

// about sets the subject of a request.
type about struct{ tenant, key, target string }

// serve passes a request to the gate, as the RPC with the same effect.
func (s *service) serve(ctx context.Context, r *Request, rpc string, a about, handle func(context.Context) error) error {
	return s.serveCall(ctx, r, rpc, a, func(ctx context.Context, _ *entry.Call) error { return handle(ctx) })
}

// serveCall is serve for handlers that need the call.
func (s *service) serveCall(ctx context.Context, r *Request, rpc string, a about, handle func(context.Context, *entry.Call) error) error {
	call := entry.Call{
		Method: entry.MethodNamed(rpc), Source: source{ctx, r.RequestID},
		Tenant: shorten(a.tenant, coord.MaxTenantBytes), Key: shorten(a.key, coord.MaxKeyBytes), Target: shorten(a.target, coord.MaxIDBytes),
	}
	x := exchangeOf(ctx)
	x.gated = true
	failed := s.gate.Serve(ctx, &call, r.token(), func(ctx context.Context) error {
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

// shorten returns the beginning of a text that may be longer than is allowed.
func shorten(s string, most int) string { return s[:min(len(s), most)] }

// route describes a route. The library adds the error, whatever its status.
func route(id, method, path, summary string, status int) huma.Operation {
	return huma.Operation{
		OperationID: id, Method: method, Path: path, Summary: summary, DefaultStatus: status, MaxBodyBytes: maxBody, BodyReadTimeout: bodyTimeout,
	}
}
