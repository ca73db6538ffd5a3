package client

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/internal/stream"
)

// Conn returns the client's connections for the RPCs that it has no method for:
//
//	admin := coordinatorpb.NewCoordinatorServiceClient(c.Conn())
//
// RPCs go to the first coordinator that can be reached, and stay there while it can. They are
// sent at most once, only their context limits their time, and their errors are gRPC statuses.
// Temporary and Backoff help to retry those that are safe to repeat.
func (c *Client) Conn() grpc.ClientConnInterface { return &failover{client: c} }

// failover sends each RPC on one connection of a client.
type failover struct {
	client    *Client
	preferred atomic.Uint32 // index of the connection that is tried first
}

var sizeLimits = []grpc.CallOption{grpc.MaxCallRecvMsgSize(maxMessage), grpc.MaxCallSendMsgSize(maxMessage)}

func (f *failover) Invoke(ctx context.Context, method string, request, response any, options ...grpc.CallOption) error {
	return f.send(ctx, func(cc *grpc.ClientConn) (bool, error) {
		var to peer.Peer
		err := cc.Invoke(ctx, method, request, response, slices.Concat(sizeLimits, options, []grpc.CallOption{grpc.Peer(&to)})...)
		return to.Addr != nil, err
	})
}

func (f *failover) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, options ...grpc.CallOption) (s grpc.ClientStream, err error) {
	err = f.send(ctx, func(cc *grpc.ClientConn) (bool, error) {
		s, err = cc.NewStream(ctx, desc, method, slices.Concat(sizeLimits, options)...)
		return err == nil, err
	})
	return s, err
}

// send tries one connection after another until the RPC has been sent, each at most once.
func (f *failover) send(ctx context.Context, rpc func(*grpc.ClientConn) (sent bool, err error)) error {
	waiting := call{kind: coordinatorpb.PipelineOperation_KIND_READ, due: time.Now().Add(f.client.opts.Timeout)}
	first := f.preferred.Load()
	for tried := uint32(0); ; tried++ {
		cn, failed := f.client.pick(ctx, &waiting, first+tried)
		if failed != nil {
			return failed
		}
		sent, err := rpc(cn.cc)
		if sent && tried > 0 {
			f.preferred.Store(first + tried)
		}
		if sent || status.Code(err) != codes.Unavailable {
			return err
		}
		stream.EndBackoff(cn.cc)
		if int(tried)+1 >= len(*f.client.conns.Load()) {
			return err
		}
	}
}
