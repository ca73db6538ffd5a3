package grpcapi

import (
	"context"
	"net"
	"time"

	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/stats"
	"google.golang.org/grpc/tap"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/panics"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/admission"
	"github.com/pairdb/coordinator/rpc/entry/rejections"
	"github.com/pairdb/coordinator/rpc/grpcapi/internal/meter"
	"github.com/pairdb/coordinator/rpc/internal/codec"
	"github.com/pairdb/coordinator/rpc/limit"
)

// A connection's read buffer has readBuffer bytes. A server that accepts more than manyConnections uses
// smallReadBuffer, because most connections are idle.
const (
	readBuffer      = 32 << 10
	smallReadBuffer = 4 << 10
	manyConnections = 2000
)

// lastResponses is how long a connection beyond the connection limit stays open, so that the client gets the error.
const lastResponses = time.Second

// connection is the connection of a client. The first valid token decides against whose limits the connection and its
// memory count. An unauthenticated connection may stay as long as there is room, because gRPC channels connect before
// the first RPC, and health checks have no token.
type connection struct {
	*meter.Conn
	admitted *admission.Conn

	// Only the goroutine that reads the connection uses the following fields.
	acquired bool
	rejected error
}

// localAddr is a net.Addr that carries the connection, so that an RPC can find the connection through peer.Peer.
type localAddr struct {
	net.Addr
	conn *connection
}

func (c *connection) LocalAddr() net.Addr { return localAddr{c.Conn.LocalAddr(), c} }

func (s *Server) newConnection(secured net.Conn, admitted *admission.Conn) net.Conn {
	buffer := readBuffer
	if s.service.opts.MaxConnections > manyConnections {
		buffer = smallReadBuffer
	}
	return &connection{Conn: meter.New(secured, buffer), admitted: admitted}
}

// admit accepts or rejects an RPC under the limits on connections and memory. gRPC calls admit with the RPC's headers,
// before reading the connection further.
func (s *Server) admit(ctx context.Context, _ *tap.Info) (context.Context, error) {
	p, _ := peer.FromContext(ctx)
	c := p.LocalAddr.(localAddr).conn
	why := limit.ErrNoMemory
	if !c.acquired && c.rejected == nil {
		if caller, err := s.service.gate.Authenticate(tokenOf(ctx)); err != nil {
			// The RPC's handler reports a bad token. If the RPC gets no memory, the error is reported here instead.
			why = err
		} else if err := c.admitted.Acquire(caller.Holder()); err != nil {
			c.rejected = err
			time.AfterFunc(lastResponses, func() { _ = c.admitted.Close() })
		} else {
			c.acquired = true
			c.Use(s.service.gate.Account(caller))
		}
	}
	if c.rejected != nil {
		return ctx, statusError(notStarted(c.rejected))
	}
	if stream := c.Open(); stream != nil {
		return context.WithValue(ctx, meterKey{}, stream), nil
	}
	failure := notStarted(why)
	s.service.gate.Rejections().Add(rejections.GRPC, rejections.Reason(failure.Reason))
	return ctx, statusError(failure)
}

// notStarted returns the failure of an RPC whose handler is not called.
func notStarted(err error) *entry.Failure {
	failure := *entry.Explain(err, "")
	failure.Outcome = coord.NotApplied.String()
	return &failure
}

type meterKey struct{}

// meterOf returns the counter of an RPC's buffered bytes, or nil if Server.admit has not attached one to ctx.
func meterOf(ctx context.Context) *meter.Stream {
	stream, _ := ctx.Value(meterKey{}).(*meter.Stream)
	return stream
}

// decodeWithinLimit calls decode for the only request of an RPC. If the request exceeds the memory limit,
// the error is returned at once, and decode continues in the background until the RPC has ended.
func decodeWithinLimit(ctx context.Context, decode func(any) error, request any) error {
	stream := meterOf(ctx)
	if stream == nil || stream.Complete() {
		return broken(decode(request))
	}
	done := make(chan error, 2)
	stream.OnRejection(func() { done <- limit.ErrNoMemory })
	go func() {
		defer panics.Handle(func(fault error) { done <- fault })
		done <- broken(decode(request))
	}()
	return <-done
}

// hasRoom reports whether the memory limit permits buffering the response until the client reads.
func hasRoom(ctx context.Context, response any) bool {
	stream := meterOf(ctx)
	message, ok := response.(codec.Message)
	return stream == nil || !ok || stream.HasRoom(message.SizeVT())
}

// messageSizes is a stats.Handler that reports the size of each message to the RPC's memory accounting (meter.Stream).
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
