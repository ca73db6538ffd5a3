package grpcapi

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/rejections"
	"github.com/pairdb/coordinator/rpc/internal/convert"
	"github.com/pairdb/coordinator/rpc/internal/stream"
)

// Clients may send the following metadata keys with an RPC.
const (
	requestIDHeader = "x-request-id"
	tokenHeader     = "authorization"
)

// source implements entry.Source for the RPC that ctx belongs to.
type source struct{ ctx context.Context }

// ID returns the request id that the client chose, or a random id.
func (s source) ID() string {
	return entry.RequestID(onlyValue(s.ctx, requestIDHeader))
}

// Peer returns the address of the client.
func (s source) Peer() string {
	if p, ok := peer.FromContext(s.ctx); ok {
		return p.Addr.String()
	}
	return ""
}

// Protocol implements entry.Source.
func (source) Protocol() rejections.Protocol { return rejections.GRPC }

// tokenOf returns the token that came with an RPC.
func tokenOf(ctx context.Context) entry.Token {
	return entry.Bearer(onlyValue(ctx, tokenHeader), "the metadata authorization: Bearer TOKEN")
}

// onlyValue returns a value of the RPC's metadata, or "" unless the key was sent exactly once.
func onlyValue(ctx context.Context, key string) string {
	if sent := metadata.ValueFromIncomingContext(ctx, key); len(sent) == 1 {
		return sent[0]
	}
	return ""
}

// expects reports whether the client waits for a confirmation that the RPC has arrived (see stream.ExpectHeader).
func expects(ctx context.Context) bool {
	return metadata.ValueFromIncomingContext(ctx, stream.ExpectHeader) != nil
}

// accept tells a client that the RPC has reached a coordinator, and not only a proxy. The headers may be nil.
func accept(s grpc.ServerStream, headers metadata.MD) error {
	if !expects(s.Context()) {
		return s.SendHeader(headers)
	}
	if err := s.SetHeader(headers); err != nil {
		return err
	}
	return s.SendMsg(new(emptypb.Empty))
}

// describe copies the tenant, key and administered object (such as a node) from request to c,
// for access checks and logs.
func describe(c *entry.Call, request any) {
	if r, ok := request.(interface{ GetTenantId() string }); ok {
		c.Tenant = convert.Shorten(r.GetTenantId(), coord.MaxTenantBytes)
	}
	if r, ok := request.(interface{ GetKey() string }); ok {
		c.Key = convert.Shorten(r.GetKey(), coord.MaxKeyBytes)
	}
	if r, ok := request.(interface{ GetName() string }); ok {
		// Access checks and logs treat the name of a lease as the request's key.
		c.Key = convert.Shorten(r.GetName(), coord.MaxKeyBytes)
	}
	if r, ok := request.(*coordinatorpb.UndoChangesRequest); ok {
		c.Plan = r.Plan
	}
	switch r := request.(type) {
	case interface{ GetNodeId() string }:
		c.Target = convert.Shorten(r.GetNodeId(), coord.MaxIDBytes)
	case interface{ GetMigrationId() string }:
		c.Target = convert.Shorten(r.GetMigrationId(), coord.MaxIDBytes)
	case *coordinatorpb.RevokeTokensRequest:
		c.Target = c.Tenant
		if r.GetSubject() != "" {
			c.Target = "subject:" + convert.Shorten(r.GetSubject(), coord.MaxIDBytes)
		}
	case *coordinatorpb.SwitchIdempotencyStoreRequest:
		if r.GetDiscardRecords() {
			c.Target = "discard-records"
		}
	default:
		c.Target = c.Tenant
	}
}
