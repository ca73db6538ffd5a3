package client

import (
	"context"
	"errors"
	"io"
	"runtime"
	"strings"
	"time"

	"google.golang.org/grpc"

	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/internal/codec"
	"github.com/pairdb/coordinator/rpc/internal/stream"
)

// A stream is replaced after pipelineBytes or pipelineAge, because a proxy treats a stream as one request body.
// Proxies allow more by default: 1 MiB in nginx, a minute in Traefik, and 30 s or more of silence elsewhere.
const (
	pipelineBytes = 1_000_000
	pipelineAge   = 20 * time.Second
)

// drainGrace is how long a stream may stay open after its age limit (pipelineAge) and its calls' deadlines have passed.
const drainGrace = 5 * time.Second

// pipeline is one Pipeline stream of a conn.
//
// Invariant: a call is sent only on a stream that a coordinator has accepted, and that no proxy
// has a reason to break. A stream that reaches pipelineBytes or pipelineAge is spent. The client closes the
// sending side of a spent stream, and still receives responses while the next stream carries new calls. So a
// slow call delays no other call. No ordering is lost, because concurrent calls are unordered anyway.
type pipeline struct {
	stream grpc.ClientStream
	cancel context.CancelFunc
	opened time.Time

	// Only the sending goroutine uses the next three fields, except that conn.limit reads due under conn.mu.
	bytes int       // bytes is an upper bound for the bytes sent.
	due   time.Time // due is the latest deadline of a call on this stream.
	spent bool

	ended chan struct{} // ended is closed when no further response can arrive.
	err   *Error        // err is valid once ended is closed, and nil after a graceful end.
}

func (p *pipeline) aged(now time.Time) bool { return now.Sub(p.opened) >= pipelineAge }

// admit counts a call against the stream's limits, or returns false if the stream is too old or too full.
// Every call fits into a new stream, because a value above inlineBytes gets its own RPC.
func (p *pipeline) admit(c *call) bool {
	bytes := p.bytes + c.encodedBytes()
	p.spent = p.spent || bytes > pipelineBytes
	if p.spent {
		return false
	}
	p.bytes = bytes
	if c.due.After(p.due) {
		p.due = c.due
	}
	return true
}

// open opens a stream, waits for the coordinator to accept the stream, and begins to receive.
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

// limit cancels a stream that is still open after pipelineAge and after the deadlines of all calls.
// Behind a proxy, nothing else ends the stream of a silent coordinator, or unblocks a send on that stream.
func (cn *conn) limit(ctx context.Context, p *pipeline) {
	defer p.cancel()
	if !backoff.Sleep(ctx, pipelineAge+drainGrace) {
		return
	}
	cn.mu.Lock()
	// The latest deadline of the stream's calls is final, because a stream past pipelineAge takes no new calls.
	due := p.due
	cn.mu.Unlock()
	backoff.Sleep(ctx, time.Until(due)+drainGrace)
}

// send sends queued calls until the stream ends, or reaches its size or age limit (the result spent). Calls that
// arrive while a message is being sent share the next message. The stream is also spent once the token function has
// replaced token, with which the stream was opened.
func (cn *conn) send(p *pipeline, token string) (spent bool) {
	aged := time.NewTimer(time.Until(p.opened.Add(pipelineAge)))
	defer aged.Stop()
	var encoded codec.Encoded
	for !p.spent && token == cn.tokens.newest() {
		// Yield before sending, so that runnable goroutines can add their calls to the same message.
		runtime.Gosched()
		some, err := cn.encode(p, &cn.message, &encoded)
		if some && err == nil {
			err = p.stream.SendMsg(&encoded)
		}
		switch {
		case errors.Is(err, io.EOF):
			// A send gets io.EOF if the stream has ended. The receiving goroutine learns the reason.
			// An ended stream past pipelineAge is replaced without an error, so that queued calls do not fail.
			return p.aged(time.Now())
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

// receive passes each response to the waiting call, and returns why the stream ended: io.EOF after a graceful end.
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
		if len(response.Answers) == 0 && !first {
			// Any empty message but the first announces the stream's graceful end.
			return io.EOF
		}
		if len(response.Answers) > 0 {
			cn.router.noteGroup(cn, response.Group)
		}
		calls = cn.takeCalls(response, calls[:0])
		for i, call := range calls {
			if call != nil {
				answer := response.Answers[i]
				call.advice = advice{follow: strings.Clone(answer.Follow), timed: true, timeMs: response.TimeMs}
				call.advice.noteRule(answer.PartitionBy)
				call.finish(call.decode(answer, &in, known))
			}
			response.Answers[i].Value = nil
			response.Answers[i].Transaction = nil
		}
		clear(calls)
		response.ResetVT()
		in.Free()
	}
}

// drain half-closes a stream that has reached its size or age limit, and waits for the remaining responses.
func (cn *conn) drain(p *pipeline) {
	_ = p.stream.CloseSend() // The error is ignored, because the receiving goroutine reports a broken stream.
	<-p.ended
	cn.settle(p)
}

// settle fails the calls that an ended stream has left without a response.
func (cn *conn) settle(p *pipeline) {
	if cn.ctx.Err() != nil {
		return // The connection is closing, and inFlight.end fails the calls with ErrClosed.
	}
	cn.abandon(p, func(c *call) *Error {
		// A coordinator answers all started calls before it ends a stream gracefully or shuts down. In those two cases
		// an unanswered call never started. After any other end, the call may have taken effect.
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
