package api

import (
	"context"
	"fmt"

	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/internal/codec"
)

// unary returns a handler for the requests for m. It passes them to the generated handler
// handle.
func (s *service) unary(m *entry.Method, handle grpc.MethodHandler) grpc.MethodHandler {
	return func(srv any, ctx context.Context, decode func(any) error, _ grpc.UnaryServerInterceptor) (response any, err error) {
		r := &unaryRequest{source: source{ctx}, decode: decode}
		r.Method, r.Source = m, &r.source
		failure := s.gate.Serve(ctx, &r.Call, tokenOf(ctx), func(ctx context.Context) (err error) {
			if err := r.Caller.MayTrace(); err != nil && wantsTrace(ctx) {
				return err
			}
			response, err = handle(srv, ctx, r.receive, nil)
			return err
		})
		if failure != nil {
			return nil, fail(ctx, failure)
		}
		return response, nil
	}
}

// unaryRequest is an RPC with one response.
type unaryRequest struct {
	entry.Call
	source
	decode func(any) error // gRPC's own
}

func (r *unaryRequest) receive(message any) error { return receive(&r.Call, r.decode, message) }

// receive receives the request of a call into message. It fails if the request is
// malformed, or if its sender may not make it.
func receive(c *entry.Call, decode func(any) error, message any) error {
	request := codec.Tolerant{Message: message, Check: checkOf(message)}
	if err := decode(&request); err != nil {
		return broken(err)
	}
	if request.Fault != nil {
		return fmt.Errorf("%w: %w", entry.ErrMalformed, request.Fault)
	}
	describe(c, message)
	return c.Allow()
}

// broken returns an error of gRPC itself.
func broken(err error) error { return &entry.Broken{Code: entry.Code(status.Code(err)), Err: err} }
