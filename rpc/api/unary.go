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
			if err == nil && m.ReadOnly() && !hasRoom(ctx, response) {
				return entry.ErrNoMemory
			}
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

func (r *unaryRequest) receive(message any) error { return receive(r.ctx, &r.Call, r.decode, message) }

// receive receives the request of a call into message. It fails if the request is
// malformed, or if its sender may not make it.
func receive(ctx context.Context, c *entry.Call, decode func(any) error, message any) error {
	request := codec.Tolerant{Message: message, Check: checkOf(message)}
	if err := decodeWithinLimit(ctx, decode, &request); err != nil {
		return err
	}
	if request.Fault != nil {
		return fmt.Errorf("%w: %w", entry.ErrMalformed, request.Fault)
	}
	describe(c, message)
	if err := c.Allow(); err != nil || c.Method.ReadOnly() {
		return err
	}
	return checkKnown(message)
}

// broken returns an error of gRPC itself, and nil for nil.
func broken(err error) error {
	if err == nil {
		return nil
	}
	return &entry.Broken{Code: entry.Code(status.Code(err)), Err: err}
}
