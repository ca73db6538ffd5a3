package api

import (
	"context"
	"net"
	"time"

	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/stats"
	"google.golang.org/grpc/tap"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/api/internal/meter"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/admission"
	"github.com/pairdb/coordinator/rpc/entry/rejections"
	"github.com/pairdb/coordinator/rpc/internal/codec"
)

// Sizes of the read buffer of a connection. Servers that accept more than manyConnections use the
// small one, because most connections are idle.
const (
	readBuffer      = 32 << 10
	smallReadBuffer = 4 << 10
	manyConnections = 2000
)

// lastResponses is how long a connection without a place stays open, so that its client learns why.
const lastResponses = time.Second

// connection is the connection of a client. The first valid token decides whose place and memory
// it uses. Until then it may stay as long as there is room, because channels connect before their
// first RPC, and health checks have no token.
type connection struct {
	*meter.Conn
	admitted *admission.Conn

	// Only the goroutine that reads the connection uses these.
	placed   bool
	rejected error
}

// localAddr leads from the peer of an RPC to its connection.
type localAddr struct {
	net.Addr
	conn *connection
}

func (c *connection) LocalAddr() net.Addr { return localAddr{c.Conn.LocalAddr(), c} }

func (s *service) newConnection(secured net.Conn, admitted *admission.Conn) net.Conn {
	buffer := readBuffer
	if s.opts.MaxConnections > manyConnections {
		buffer = smallReadBuffer
	}
	return &connection{Conn: meter.New(secured, buffer), admitted: admitted}
}

// admit is called for the headers of each RPC, before its connection is read any further.
func (s *service) admit(ctx context.Context, _ *tap.Info) (context.Context, error) {
	p, _ := peer.FromContext(ctx)
	c := p.LocalAddr.(localAddr).conn
	why := entry.ErrNoMemory
	if !c.placed && c.rejected == nil {
		if caller, err := s.gate.Authenticate(tokenOf(ctx)); err != nil {
			why = err // usually the handler reports it
		} else if c.rejected = c.admitted.Acquire(caller.Holder()); c.rejected != nil {
			time.AfterFunc(lastResponses, func() { _ = c.admitted.Close() })
		} else {
			c.placed = true
			c.Use(s.gate.Account(caller))
		}
	}
	if c.rejected != nil {
		return ctx, statusError(notStarted(c.rejected))
	}
	if stream := c.Open(); stream != nil {
		return context.WithValue(ctx, meterKey{}, stream), nil
	}
	failure := notStarted(why)
	s.gate.Rejections().Add(rejections.GRPC, rejections.Reason(failure.Reason))
	return ctx, statusError(failure)
}

// notStarted returns the failure of an RPC whose handler is not called.
func notStarted(err error) *entry.Failure {
	failure := *entry.Explain(err, "")
	failure.Outcome = coord.NotApplied.String()
	return &failure
}

type meterKey struct{}

// meterOf returns the memory of an RPC, or nil if it did not come through a connection.
func meterOf(ctx context.Context) *meter.Stream {
	stream, _ := ctx.Value(meterKey{}).(*meter.Stream)
	return stream
}

// decodeWithinLimit calls decode for the only request of an RPC. If there is no room for the
// request, it fails at once, and decode returns when the RPC has ended.
func decodeWithinLimit(ctx context.Context, decode func(any) error, request any) error {
	stream := meterOf(ctx)
	if stream == nil || stream.Complete() {
		return broken(decode(request))
	}
	done := make(chan error, 2)
	stream.OnRejection(func() { done <- entry.ErrNoMemory })
	go func() { done <- broken(decode(request)) }()
	return <-done
}

// hasRoom reports whether the response to an RPC may wait for its client.
func hasRoom(ctx context.Context, response any) bool {
	stream := meterOf(ctx)
	message, ok := response.(codec.Message)
	return stream == nil || !ok || stream.HasRoom(message.SizeVT())
}

// messageSizes is a stats.Handler that passes the sizes of all messages to their meters.
type messageSizes struct{}

func (messageSizes) HandleRPC(ctx context.Context, event stats.RPCStats) {
	switch e := event.(type) {
	case *stats.InPayload:
		meterOf(ctx).Decoded(e.WireLength)
	case *stats.OutPayload:
		meterOf(ctx).Encoded(e.WireLength)
	}
}

func (messageSizes) TagRPC(ctx context.Context, _ *stats.RPCTagInfo) context.Context   { return ctx }
func (messageSizes) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context { return ctx }
func (messageSizes) HandleConn(context.Context, stats.ConnStats)                       {}
