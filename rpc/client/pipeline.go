package client

import (
	"context"
	"errors"
	"io"
	"runtime"
	"time"

	"google.golang.org/grpc"

	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/internal/codec"
	"github.com/pairdb/coordinator/rpc/internal/stream"
)

// To a proxy, a stream is one request with a body. These limits are below the default ones of
// proxies: 1 MiB in nginx, a minute for the body in Traefik, and 30 s or more of silence in others.
const (
	pipelineBytes = 1_000_000
	pipelineAge   = 20 * time.Second
)

// drainGrace is how long a stream may stay open after both its age and the last deadline of its calls.
const drainGrace = 5 * time.Second

// pipeline is one Pipeline stream of a conn.
//
// Invariant: a call is sent only on a stream that a coordinator has accepted, and that no proxy
// has a reason to break. A stream that reaches a limit is spent. Its sending side is closed, and
// the responses to its calls still arrive while the next stream carries new calls. So a slow call
// delays no other. The order of calls does not suffer: those in flight together never had one.
type pipeline struct {
	stream grpc.ClientStream
	cancel context.CancelFunc
	opened time.Time

	// Only the goroutine that sends uses these, except that limit reads due under the conn's lock.
	bytes int       // at least those that were sent
	due   time.Time // the latest deadline of its calls
	spent bool

	ended chan struct{} // closed when no further response can arrive
	err   *Error        // valid after that; nil if the coordinator has ended the stream gracefully
}

func (p *pipeline) aged(now time.Time) bool { return now.Sub(p.opened) >= pipelineAge }

// admit counts a call, unless the stream is spent or has no room for it. Every call fits into a
// new stream, because of inlineBytes.
func (p *pipeline) admit(c *call) bool {
	bytes := p.bytes + c.encodedBytes()
	if p.spent = p.spent || bytes > pipelineBytes; p.spent {
		return false
	}
	p.bytes = bytes
	if c.due.After(p.due) {
		p.due = c.due
	}
	return true
}

// open opens a stream, waits until the coordinator has accepted it, and begins to receive.
func (cn *conn) open() (*pipeline, *Error) {
	ctx, cancel := context.WithCancel(cn.ctx)
	s, err := cn.stub.Pipeline(expecting(ctx), callOptions...)
	p := &pipeline{stream: s, cancel: cancel, opened: time.Now(), ended: make(chan struct{})}
	if err == nil {
		err = awaitHeaders(s, cancel)
	}
	if err != nil {
		cancel()
		return nil, callError(err, false)
	}
	go func() {
		defer close(p.ended)
		defer cancel()
		if err := cn.receive(p); !errors.Is(err, io.EOF) {
			p.err = callError(err, false)
		}
	}()
	go cn.limit(ctx, p)
	return p, nil
}

// limit cancels a stream that is still open after its age and the deadlines of all its calls.
// Behind a proxy, nothing else ends the stream of a silent coordinator, or a send that is blocked on it.
func (cn *conn) limit(ctx context.Context, p *pipeline) {
	defer p.cancel()
	if !backoff.Sleep(ctx, pipelineAge+drainGrace) {
		return
	}
	cn.mu.Lock()
	due := p.due // final, because of the age
	cn.mu.Unlock()
	backoff.Sleep(ctx, time.Until(due)+drainGrace)
}

// send sends the queue until the stream is spent or ends, and reports whether it is spent. Calls
// that arrive while a message is being sent share the next one.
func (cn *conn) send(p *pipeline) (spent bool) {
	aged := time.NewTimer(time.Until(p.opened.Add(pipelineAge)))
	defer aged.Stop()
	var encoded codec.Encoded
	for !p.spent {
		// Goroutines that are ready to run may add calls to this message.
		runtime.Gosched()
		some, err := cn.encode(p, &cn.message, &encoded)
		if some && err == nil {
			err = p.stream.SendMsg(&encoded)
		}
		switch {
		case errors.Is(err, io.EOF): // the stream has ended, and receive learns why
			return p.aged(time.Now()) // if limit has ended it, the queue must not fail
		case err != nil:
			p.cancel()
			return false
		case some || p.spent:
			continue
		}
		select {
		case <-cn.wake:
		case <-aged.C:
			return true
		case <-p.ended:
			return false
		}
	}
	return true
}

// receive finishes calls with their responses. It returns why the stream has ended: io.EOF if the
// coordinator has ended it gracefully.
func (cn *conn) receive(p *pipeline) error {
	response := coordinatorpb.PipelineResponseFromVTPool()
	defer response.ReturnToVTPool()
	in := codec.Inbound{Message: response}
	defer in.Free()
	known := new(stream.Strings)
	var calls []*call
	for first := true; ; first = false {
		if err := p.stream.RecvMsg(&in); err != nil {
			return err
		}
		if len(response.Answers) == 0 && !first { // see stream.ExpectHeader
			return io.EOF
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

// drain ends a spent stream. The coordinator responds to its calls first.
func (cn *conn) drain(p *pipeline) {
	_ = p.stream.CloseSend() // receive reports errors
	<-p.ended
	cn.settle(p)
}

// settle fails the calls that an ended stream has left without a response.
func (cn *conn) settle(p *pipeline) {
	if cn.ctx.Err() != nil {
		return // they fail with ErrClosed
	}
	cn.abandon(p, func(c *call) *Error {
		// Before a coordinator ends a stream, it responds to all calls that it has started.
		switch {
		case p.err == nil:
			return lost(c.mutates(), false, "the coordinator has ended the stream")
		case p.err.Reason == "SHUTTING_DOWN":
			failed := lost(c.mutates(), false, p.err.Message)
			failed.Reason = p.err.Reason
			return failed
		}
		return lost(c.mutates(), true, "the stream ended before the response: "+p.err.Message)
	})
}
