package client

import (
	"cmp"
	"context"
	"path"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// Conn returns a gRPC connection for the RPCs that have no method in Client:
//
//	admin := coordinatorpb.NewCoordinatorServiceClient(c.Conn())
//
// RPCs go to the first working coordinator, until that coordinator fails. A unary RPC that only reads, or that
// certainly had no effect, is repeated at the next coordinator. Only the context limits the time of an RPC,
// and errors are gRPC statuses. Temporary and Backoff help with further retries.
func (c *Client) Conn() grpc.ClientConnInterface { return &failover{client: c} }

// failover sends each RPC on one connection of a client.
type failover struct {
	client    *Client
	preferred atomic.Uint32 // preferred is the index of the connection that is tried first.
}

var sizeLimits = []grpc.CallOption{grpc.MaxCallRecvMsgSize(maxMessage), grpc.MaxCallSendMsgSize(maxMessage)}

func (f *failover) Invoke(ctx context.Context, method string, request, response any, options ...grpc.CallOption) error {
	p := probeOf(request)
	reads := onlyReads(method, request)
	return f.send(ctx, p, func(cn *conn) (sent, repeat bool, err error) {
		cn.rpcs.Add(1)
		defer cn.rpcs.Add(-1)
		guarded, done := cn.avoidance.guard(ctx, p, safeRetry, 0)
		defer done()
		// A write keeps waiting for a faulty coordinator, which may yet report that the write had no effect.
		limit := ctx
		if reads {
			limit = guarded
		}
		var to peer.Peer
		err = expectingConn{cn.cc}.Invoke(limit, method, request, response,
			slices.Concat(sizeLimits, options, []grpc.CallOption{grpc.Peer(&to)})...)
		if status.Code(err) == codes.Canceled && context.Cause(limit) == errAvoided {
			err = avoidedError(false, true).GRPCStatus().Err()
		}
		return to.Addr != nil, err != nil && (reads || callError(err, true).Outcome == NotApplied), err
	})
}

func (f *failover) NewStream(
	ctx context.Context, desc *grpc.StreamDesc, method string, options ...grpc.CallOption,
) (s grpc.ClientStream, err error) {
	err = f.send(ctx, probe{}, func(cn *conn) (sent, repeat bool, err error) {
		cn.rpcs.Add(1)
		counted := grpc.OnFinish(func(error) { cn.rpcs.Add(-1) })
		s, err = cn.cc.NewStream(ctx, desc, method, slices.Concat(sizeLimits, options, []grpc.CallOption{counted})...)
		return err == nil, false, err
	})
	return s, err
}

// rpcAttempt sends an RPC on one connection. It reports whether the RPC was sent, and is safe to repeat.
type rpcAttempt func(*conn) (sent, repeat bool, err error)

// send sends an RPC, and sends it once more if the token function's token is refused.
func (f *failover) send(ctx context.Context, p probe, rpc rpcAttempt) error {
	waiting := call{kind: coordinatorpb.PipelineOperation_KIND_READ, due: time.Now().Add(f.client.opts.Timeout)}
	for {
		waiting.began = time.Now()
		token, failed := f.client.tokens.await(ctx, &waiting)
		if failed != nil {
			failed.Outcome = NotApplied
			return failed
		}
		err := f.tryEach(ctx, &waiting, p, rpc)
		if err == nil || token == nil {
			return err
		}
		failed = callError(err, false)
		renewable := f.client.noteRefusal(&waiting, token, failed)
		if !renewable || failed.Outcome == InDoubt {
			return err
		}
	}
}

// tryEach tries one connection after another while the RPC fails as unavailable, and is unsent or safe to
// repeat. The error of the last sent attempt takes precedence over errors of unsent attempts.
func (f *failover) tryEach(ctx context.Context, waiting *call, p probe, rpc rpcAttempt) error {
	first := f.preferred.Load()
	var response error
	replaced := 0 // replaced counts the tried connections whose place another address has taken since.
	for tried := uint32(0); ; tried++ {
		cn, failed := f.client.pick(ctx, waiting, first+tried)
		if failed != nil {
			return failed
		}
		var sent, repeat bool
		err := cn.connect(ctx, p)
		if err == nil {
			sent, repeat, err = rpc(cn)
		}
		if sent && tried > 0 {
			f.preferred.Store(first + tried)
		}
		switch {
		case status.Code(err) != codes.Unavailable, sent && !(repeat && f.client.monitor.enabled.Load()):
			return err
		case sent:
			response = err
		}
		conns := *f.client.conns.Load()
		if !slices.Contains(conns, cn) {
			replaced++
		}
		if len(conns) == 0 || int(tried)+1 >= len(conns)+replaced {
			return cmp.Or(response, err)
		}
	}
}

// connect waits for the result of a connection attempt, so that an RPC can leave a silent coordinator before
// being sent. connect fails only if the client has meanwhile found the coordinator silent or without a quorum.
func (cn *conn) connect(ctx context.Context, p probe) error {
	if !cn.avoidance.monitor.enabled.Load() {
		return nil
	}
	ctx, done := cn.avoidance.guard(ctx, p, safeRetry, 0)
	defer done()
	for state := cn.cc.GetState(); state == connectivity.Idle ||
		state == connectivity.Connecting; state = cn.cc.GetState() {
		cn.cc.Connect()
		if !cn.cc.WaitForStateChange(ctx, state) {
			if context.Cause(ctx) == errAvoided {
				return avoidedError(false, false).GRPCStatus().Err()
			}
			break
		}
	}
	return nil
}

// onlyReads reports whether a unary call of the coordinator's API changes nothing.
func onlyReads(method string, request any) bool {
	if begin, ok := request.(*coordinatorpb.BeginBackupRequest); ok {
		return !begin.GetSnapshot()
	}
	service, name := path.Split(method)
	return service == "/"+coordinatorpb.CoordinatorService_ServiceDesc.ServiceName+"/" &&
		slices.ContainsFunc([]string{"Read", "BatchRead", "Get", "List", "Explain", "Plan"}, func(verb string) bool {
			return strings.HasPrefix(name, verb)
		})
}

// probeOf returns the test read that shows whether a coordinator can serve a request for a key or a key listing.
// Other requests are tested with a health check, because the caller may have no right to read keys.
func probeOf(request any) probe {
	switch r := request.(type) {
	case *coordinatorpb.ListKeysRequest:
		return probe{r.GetTenantId(), cmp.Or(r.GetPrefix(), r.GetStart())}
	case interface {
		GetTenantId() string
		GetKey() string
	}:
		return probe{r.GetTenantId(), r.GetKey()}
	}
	return probe{}
}
