package grpcapi

import (
	"context"
	"path"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/pairdb/coordinator/rpc/entry"
)

// streaming serves a server-streaming RPC inside entry.Gate.Serve,
// which authenticates the sender and reports the result.
func (s *Server) streaming(stream grpc.ServerStream, fullMethod string, handle grpc.StreamHandler) error {
	ctx := stream.Context()
	r := &streamingRequest{ServerStream: stream}
	r.Method = entry.MethodNamed(path.Base(fullMethod))
	r.Source = source{ctx}
	failure := s.service.gate.Serve(ctx, &r.Call, tokenOf(ctx), func(ctx context.Context) error {
		r.ctx = ctx
		err := handle(s.service, r)
		r.mu.Lock()
		defer r.mu.Unlock()
		r.over = true
		if r.unsent != nil {
			return r.unsent
		}
		return err
	})
	if failure != nil {
		return fail(ctx, failure)
	}
	return nil
}

// streamingRequest is an RPC with a stream of responses.
type streamingRequest struct {
	grpc.ServerStream
	entry.Call
	ctx context.Context // ctx is the handler's context, which entry.Gate.Serve supplies.

	mu     sync.Mutex
	unsent error // unsent is the error of a failed send, which overrides the handler's error.
	over   bool  // The flag is set once the handler has returned, because a watch may try to send even later.
}

// Context returns a context that also ends when the caller's bearer token expires.
func (r *streamingRequest) Context() context.Context { return r.ctx }

// RecvMsg receives the request.
func (r *streamingRequest) RecvMsg(message any) error {
	return receive(r.Context(), &r.Call, r.ServerStream.RecvMsg, message)
}

// SendMsg sends a response, and fails if the caller's token has expired.
func (r *streamingRequest) SendMsg(message any) error {
	if err := r.beginSending(); err != nil {
		return err
	}
	err := r.ServerStream.SendMsg(message)
	if err == nil {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.unsent = broken(err)
	return r.unsent
}

func (r *streamingRequest) beginSending() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.over {
		return context.Canceled
	}
	if r.Took == 0 {
		r.Took = time.Since(r.Began)
	}
	r.unsent = r.Caller.StillValid()
	return r.unsent
}
