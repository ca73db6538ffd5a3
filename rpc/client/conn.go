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

// The pauses between attempts to open a stream grow from reopenMin to reopenMax.
const (
	reopenMin = 20 * time.Millisecond
	reopenMax = time.Second
)

// errOmitted means that the value is larger than inlineBytes. Callers never see it, because
// the read is repeated as a unary RPC.
var errOmitted = &Error{Message: "value omitted"}

// lane is one connection with a stream, and the calls in flight on it.
//
// Two goroutines serve a lane: run opens the stream and receives answers, and send
// sends the queue. The stream is first opened when there is something to send, so
// that unused connections can be closed. After a failure it is opened again as soon
// as possible, and until then the lane refuses calls, because another one may work.
type lane struct {
	inFlight
	conn   *grpc.ClientConn
	owned  bool // conn is closed together with the lane
	stub   coordinatorpb.CoordinatorServiceClient
	room   *semaphore.Weighted
	size   int64 // of room
	cancel context.CancelFunc
	ctx    context.Context // of the lane
	ended  chan struct{}   // closed when run has returned
	wake   chan struct{}   // holds a token when there is work for send or, without a stream, for run
	redial *stream.Redial
	over   func() // called when a stream has ended
}

// newLane returns a lane that ends with ctx.
func newLane(ctx context.Context, conn *grpc.ClientConn, maxBytes int, over func()) *lane {
	ctx, cancel := context.WithCancel(ctx)
	l := &lane{
		conn:   conn,
		over:   over,
		stub:   coordinatorpb.NewCoordinatorServiceClient(conn),
		size:   int64(maxBytes),
		room:   semaphore.NewWeighted(int64(maxBytes)),
		ctx:    ctx,
		cancel: cancel,
		ended:  make(chan struct{}),
		wake:   make(chan struct{}, 1),
		redial: stream.NewRedial(reopenMin, reopenMax),
	}
	l.inFlight.init()
	go l.run()
	return l
}

var callOptions = []grpc.CallOption{
	grpc.ForceCodecV2(codec.New()),
	grpc.MaxCallRecvMsgSize(maxMessage),
	grpc.MaxCallSendMsgSize(maxMessage),
}

// do sends a call on the stream, and waits for its answer or for the end of ctx.
func (l *lane) do(ctx context.Context, call *call) *Error {
	if err := ctx.Err(); err != nil {
		return overdue(call.mutates(), false, err)
	}
	weight := min(call.weight(), l.size)
	if !l.room.TryAcquire(weight) {
		limited, cancel := context.WithDeadline(ctx, call.due)
		err := l.room.Acquire(limited, weight)
		cancel()
		if err != nil {
			return overdue(call.mutates(), false, err)
		}
	}
	defer l.room.Release(weight)
	t, first, err := l.add(call)
	if err != nil {
		l.redial.Need()
		return err
	}
	if first {
		l.signal()
	}
	select {
	case <-call.done:
		return call.err
	case <-ctx.Done():
	}
	sent, mine := l.withdraw(t)
	if !mine {
		<-call.done // it has just been finished
		return call.err
	}
	return overdue(call.mutates(), sent, ctx.Err())
}

func (l *lane) signal() {
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

// run keeps a stream open while there is something to send.
func (l *lane) run() {
	defer close(l.ended)
	for {
		if l.down.Load() == nil {
			select {
			case <-l.wake:
			case <-l.ctx.Done():
			}
		}
		if l.ctx.Err() != nil {
			l.end()
			return
		}
		if !l.pending() && l.down.Load() == nil {
			continue
		}
		l.signal() // for send
		lasted, err := l.session()
		l.over()
		switch {
		case l.ctx.Err() != nil:
		case err == nil:
			l.abandon(func(c *call, _ bool) *Error {
				return lost(c.mutates(), false, "the coordinator has ended the stream")
			})
		default:
			l.fail(callError(err, false))
			l.redial.Pause(l.ctx, lasted)
		}
	}
}

// fail refuses new calls until there is another stream, and finishes those in flight.
func (l *lane) fail(e *Error) {
	reason := Cause(e.Message)
	if e.Code != codes.Unavailable {
		reason = e.Code.String() + ": " + reason
	}
	down := lost(false, false, fmt.Sprintf("no stream to the coordinator at %s: %s", l.conn.Target(), reason))
	down.Reason = e.Reason
	if !e.temporary() {
		down.Code, down.kind = e.Code, nil
	}
	l.down.Store(down)
	refused := e.Reason == "SHUTTING_DOWN" || e.Reason == "STARTING" || e.Code == codes.Unimplemented
	l.abandon(func(c *call, sent bool) *Error {
		// Before it shuts down, a coordinator answers all calls that it has started.
		if !sent || refused {
			return down.unsentBy(c)
		}
		return lost(c.mutates(), true, "the stream ended before the answer: "+e.Message)
	})
}

// session opens a stream and serves it until it ends. It returns how long the stream
// lasted, and no error if the coordinator has ended it gracefully.
func (l *lane) session() (lasted time.Duration, err error) {
	ctx, cancel := context.WithCancel(l.ctx)
	defer cancel()
	stream.EndBackoff(l.conn)
	pipeline, err := l.stub.Pipeline(ctx, callOptions...)
	if err != nil {
		return 0, err
	}
	l.down.Store(nil)
	opened := time.Now()
	sent := make(chan struct{})
	go func() {
		defer close(sent)
		// If the stream has ended, sending fails with io.EOF, and receive returns the reason.
		if err := l.send(ctx, pipeline); err != nil && !errors.Is(err, io.EOF) {
			cancel()
		}
	}()
	err = l.receive(pipeline)
	cancel()
	<-sent
	return time.Since(opened), err
}

// send sends the queue. Calls that arrive while a message is being sent share the
// next one.
func (l *lane) send(ctx context.Context, pipeline grpc.ClientStream) error {
	var m outgoing
	var encoded codec.Encoded
	for {
		select {
		case <-l.wake:
		case <-ctx.Done():
			return nil
		}
		for {
			// Goroutines that are ready to run may add calls to this message.
			runtime.Gosched()
			some, err := l.encode(&m, &encoded)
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

// receive finishes calls with their answers until the stream ends.
func (l *lane) receive(pipeline grpc.ClientStream) error {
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
		calls = l.answered(response, calls[:0])
		for i, call := range calls {
			if call != nil {
				call.finish(call.answer(response.Answers[i], &in, known))
			}
			response.Answers[i].Value = nil
		}
		clear(calls)
		response.ResetVT()
		in.Free()
	}
}

// close closes the lane. Calls in flight fail.
func (l *lane) close() error {
	l.cancel()
	<-l.ended
	if l.owned {
		return l.conn.Close()
	}
	return nil
}
