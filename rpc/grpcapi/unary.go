package grpcapi

import (
	"context"
	"fmt"

	"google.golang.org/grpc"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/check"
	"github.com/pairdb/coordinator/rpc/internal/codec"
	"github.com/pairdb/coordinator/rpc/limit"
)

// unary wraps a generated handler, so that entry.Gate authenticates, checks and reports each request as method m.
func (s *service) unary(m *entry.Method, handle grpc.MethodHandler) grpc.MethodHandler {
	return func(
		srv any, ctx context.Context, decode func(any) error, _ grpc.UnaryServerInterceptor,
	) (response any, err error) {
		r := &unaryRequest{source: source{ctx}, decode: decode}
		r.Method = m
		r.Source = &r.source
		failure := s.gate.Serve(ctx, &r.Call, tokenOf(ctx), func(ctx context.Context) (err error) {
			if err := r.Caller.MayTrace(); err != nil && wantsTrace(ctx) {
				return err
			}
			response, err = handle(srv, ctx, r.receive, nil)
			if err == nil && m.ReadOnly() && !hasRoom(ctx, response) {
				return limit.ErrNoMemory
			}
			return err
		})
		if failure != nil {
			return nil, fail(ctx, failure)
		}
		return response, nil
	}
}

// accepting turns a unary handler into a stream handler, which can confirm the RPC's arrival before the client sends
// the request; see stream.ExpectHeader.
func accepting(handle grpc.MethodHandler) grpc.StreamHandler {
	return func(srv any, s grpc.ServerStream) error {
		response, err := handle(srv, s.Context(), func(request any) error {
			if expects(s.Context()) {
				if err := accept(s, nil); err != nil {
					return err
				}
			}
			return s.RecvMsg(request)
		}, nil)
		if err != nil {
			return err
		}
		return s.SendMsg(response)
	}
}

// unaryRequest is an RPC with one response.
type unaryRequest struct {
	entry.Call
	source
	decode func(any) error // decode is the function with which gRPC receives the request.
}

func (r *unaryRequest) receive(message any) error { return receive(r.ctx, &r.Call, r.decode, message) }

// receive decodes the request of a call into message, and fails if the request is malformed or forbidden.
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
	if c.Method == entry.Transact {
		return nil // A transaction can have thousands of messages, so its handler checks them in a CPU slot.
	}
	return checkKnown(message.(proto.Message).ProtoReflect())
}

// broken marks an error as coming from the gRPC transport, and returns nil for nil.
func broken(err error) error {
	if err == nil {
		return nil
	}
	return &entry.Broken{Code: status.Code(err), Err: err}
}

// checkKnown rejects a request that has a field which this release does not know, at any depth. Only requests that
// change something are checked, because a newer client may use the field to restrict the change, as a condition does.
func checkKnown(m protoreflect.Message) error {
	err := checkOwnFields(m)
	fields := m.Descriptor().Fields()
	for i := 0; i < fields.Len() && err == nil; i++ {
		switch f := fields.Get(i); {
		case f.Message() == nil || f.IsMap() || !m.Has(f):
		case f.IsList():
			for j, list := 0, m.Get(f).List(); j < list.Len() && err == nil; j++ {
				err = checkKnown(list.Get(j).Message())
			}
		default:
			err = checkKnown(m.Get(f).Message())
		}
	}
	return err
}

func checkOwnFields(m protoreflect.Message) error {
	unknown := m.GetUnknown()
	if len(unknown) == 0 {
		return nil
	}
	number, _, _ := protowire.ConsumeTag(unknown)
	return check.Invalid("field %d of %s is unknown; it may be a safeguard, so leave it out or upgrade the coordinator",
		number, m.Descriptor().Name())
}
