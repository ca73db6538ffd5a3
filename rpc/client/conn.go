package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"runtime"
	"time"

	"golang.org/x/sync/semaphore"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"

	"github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/internal/codec"
	"github.com/pairdb/coordinator/rpc/internal/stream"
)

const (
	// inlineBytes is the size limit of values that are sent on the stream.
	inlineBytes = 256 << 10
	// maxMessage is the size limit of an RPC's messages. Values have up to 10 MiB.
	maxMessage = 32 << 20
)

// The backoff between attempts to open a stream grows from reopenMin to reopenMax.
const (
	reopenMin = 20 * time.Millisecond
	reopenMax = time.Second
)

// errOmitted means that the value is larger than inlineBytes. Callers never see it, because
// the read is repeated as a unary RPC.
var errOmitted = &Error{Message: "value omitted"}

// conn is one connection with a stream, and the calls in flight on it.
//
// Two goroutines serve a conn: run opens the stream and receives responses, and send
// sends the queue. The stream is first opened when there is something to send, so
// that unused connections can be closed. After a failure it is opened again as soon
// as possible, and until then the conn rejects calls, because another one may work.
type conn struct {
	inFlight
	cc       *grpc.ClientConn
	owned    bool // cc is closed together with the conn
	stub     coordinatorpb.CoordinatorServiceClient
	capacity *semaphore.Weighted
	size     int64 // of room
	cancel   context.CancelFunc
	ctx      context.Context // of the conn
	ended    chan struct{}   // closed when run has returned
	wake     chan struct{}   // holds a token when there is work for send or, without a stream, for run
	redial   *stream.Redial
	onEnd    func() // called when a stream has ended
}

// newConn returns a conn that ends with ctx.
func newConn(ctx context.Context, cc *grpc.ClientConn, maxBytes int, m *monitor, onEnd func()) *conn {
	ctx, cancel := context.WithCancel(ctx)
	cn := &conn{
		cc:       cc,
		onEnd:    onEnd,
		stub:     coordinatorpb.NewCoordinatorServiceClient(cc),
		size:     int64(maxBytes),
		capacity: semaphore.NewWeighted(int64(maxBytes)),
		ctx:      ctx,
		cancel:   cancel,
		ended:    make(chan struct{}),
		wake:     make(chan struct{}, 1),
		redial:   stream.NewRedial(reopenMin, reopenMax),
	}
	cn.inFlight.init(m)
	go cn.run()
	return cn
}

var callOptions = append([]grpc.CallOption{grpc.ForceCodecV2(codec.New())}, sizeLimits...)

// do sends a call on the stream, and waits for its response or for the end of ctx.
func (cn *conn) do(ctx context.Context, call *call) *Error {
	if err := ctx.Err(); err != nil {
		return timedOut(call.mutates(), false, err)
	}
	weight := min(call.weight(), cn.size)
	if !cn.capacity.TryAcquire(weight) {
		limited, cancel := context.WithDeadline(ctx, call.due)
		err := cn.capacity.Acquire(limited, weight)
		cancel()
		if err != nil {
			return timedOut(call.mutates(), false, err)
		}
		if cn.standing.avoided() {
			cn.capacity.Release(weight)
			return left(call.mutates(), false)
		}
	}
	defer cn.capacity.Release(weight)
	id, first, err := cn.add(call)
	if err != nil {
		cn.redial.Need()
		return err
	}
	if first {
		cn.signal()
	}
	select {
	case <-call.done:
		return call.err
	case <-ctx.Done():
	}
	sent, mine := cn.withdraw(id)
	if !mine {
		<-call.done // it has just been finished
		return call.err
	}
	return timedOut(call.mutates(), sent, ctx.Err())
}

func (cn *conn) signal() {
	select {
	case cn.wake <- struct{}{}:
	default:
	}
}

// run keeps a stream open while there is something to send.
func (cn *conn) run() {
	defer close(cn.ended)
	for {
		if cn.down.Load() == nil {
			select {
			case <-cn.wake:
			case <-cn.ctx.Done():
			}
		}
		if cn.ctx.Err() != nil {
			cn.end()
			return
		}
		if !cn.pending() && cn.down.Load() == nil {
			continue
		}
		cn.signal() // for send
		lasted, err := cn.session()
		cn.onEnd()
		switch {
		case cn.ctx.Err() != nil:
		case err == nil:
			cn.abandon(func(c *call, _ bool) *Error {
				return lost(c.mutates(), false, "the coordinator has ended the stream")
			})
		default:
			cn.fail(callError(err, false))
			cn.redial.Pause(cn.ctx, lasted)
		}
	}
}

// fail rejects new calls until there is another stream, and finishes those in flight.
func (cn *conn) fail(e *Error) {
	reason := Cause(e.Message)
	if e.Code != codes.Unavailable {
		reason = e.Code.String() + ": " + reason
	}
	down := lost(false, false, fmt.Sprintf("no stream to the coordinator at %s: %s", cn.cc.Target(), reason))
	down.Reason = e.Reason
	if !e.temporary() {
		down.Code, down.kind = e.Code, nil
	}
	cn.down.Store(down)
	rejected := e.Reason == "SHUTTING_DOWN" || e.Reason == "STARTING" || e.Code == codes.Unimplemented
	cn.abandon(func(c *call, sent bool) *Error {
		// Before it shuts down, a coordinator responds to all calls that it has started.
		if !sent || rejected {
			return down.unsentBy(c)
		}
		return lost(c.mutates(), true, "the stream ended before the response: "+e.Message)
	})
}

// session opens a stream and serves it until it ends. It returns how long the stream
// lasted, and no error if the coordinator has ended it gracefully.
func (cn *conn) session() (lasted time.Duration, err error) {
	ctx, cancel := context.WithCancel(cn.ctx)
	defer cancel()
	pipeline, err := cn.stub.Pipeline(ctx, callOptions...)
	if err != nil {
		return 0, err
	}
	cn.down.Store(nil)
	opened := time.Now()
	sent := make(chan struct{})
	go func() {
		defer close(sent)
		// If the stream has ended, sending fails with io.EOF, and receive returns the reason.
		if err := cn.send(ctx, pipeline); err != nil && !errors.Is(err, io.EOF) {
			cancel()
		}
	}()
	err = cn.receive(pipeline)
	cancel()
	<-sent
	return time.Since(opened), err
}

// send sends the queue. Calls that arrive while a message is being sent share the
// next one.
func (cn *conn) send(ctx context.Context, pipeline grpc.ClientStream) error {
	var m outgoing
	var encoded codec.Encoded
	for {
		select {
		case <-cn.wake:
		case <-ctx.Done():
			return nil
		}
		for {
			// Goroutines that are ready to run may add calls to this message.
			runtime.Gosched()
			some, err := cn.encode(&m, &encoded)
			if err != nil {
				return err
			}
			if !some {
				break
			}
			if err := pipeline.SendMsg(&encoded); err != nil {
				return err
			}
		}
	}
}

// receive finishes calls with their responses until the stream ends.
func (cn *conn) receive(pipeline grpc.ClientStream) error {
	response := coordinatorpb.PipelineResponseFromVTPool()
	defer response.ReturnToVTPool()
	in := codec.Inbound{Message: response}
	defer in.Free()
	known := new(stream.Strings)
	var calls []*call
	for {
		if err := pipeline.RecvMsg(&in); err != nil {
			if errors.Is(err, io.EOF) {
				return nil
			}
			return err
		}
		calls = cn.takeCalls(response, calls[:0])
		for i, call := range calls {
			if call != nil {
				call.finish(call.decode(response.Answers[i], &in, known))
			}
			response.Answers[i].Value = nil
		}
		clear(calls)
		response.ResetVT()
		in.Free()
	}
}

// close closes the conn. Calls in flight fail.
func (cn *conn) close() error {
	cn.cancel()
	<-cn.ended
	if cn.owned {
		return cn.cc.Close()
	}
	return nil
}
