package storage

import (
	"context"
	"fmt"
	"slices"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/internal/codec"
	"github.com/pairdb/coordinator/rpc/internal/storagepb"
)

// failureTrailer carries the encoded storagepb.Failure of a unary call.
const failureTrailer = "pairdb-failure-bin"

// Ask implements coord.Asker. An error also wraps that of ctx, if ctx has ended.
func (c *Client) Ask(ctx context.Context, h coord.Header, req coord.NodeRequest) (any, error) {
	e, err := encodingOf(req)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", c.opts.name(), err)
	}
	resp, err := c.send(ctx, e, h, req)
	if err != nil {
		return nil, failedCall(ctx, e.action+" "+c.opts.name(), err)
	}
	return resp, nil
}

// send takes a request along its route.
func (c *Client) send(ctx context.Context, e *encoding, h coord.Header, req coord.NodeRequest) (any, error) {
	short := e.route == viaStreamIfShort && c.sparesRPC(ctx, req)
	switch {
	case short && c.InProcess():
		return c.scanInProcess(ctx, h, req)
	case short:
		return c.scanOnStream(ctx, e, h, req)
	case e.route == viaPing:
		return c.askForSummary(ctx)
	}

	ctx, cancel := context.WithTimeout(ctx, maxUnaryTime)
	defer cancel()
	m := e.encodeRequest(h, req)
	// The requests that do not wait are from single watches that begin or catch up. On the stream, the many watches
	// of one tenant could fill it.
	if e.route == viaPollsIfWaiting && req.(coord.ChangesRequest).Wait > 0 {
		return e.read(req, c.polls.stream().poll(ctx, m.(*storagepb.ChangesRequest)))
	}
	return e.read(req, c.invoke(ctx, e, m))
}

// invoke makes a unary call.
func (c *Client) invoke(ctx context.Context, e *encoding, m codec.Message) result {
	waits := grpc.WaitForReady(false)
	if e.route != viaRPCAtOnce {
		waits = c.waits()
	}
	var trailer metadata.MD
	r := result{response: e.newResponse()}
	r.status = c.conn.Invoke(c.namingDisk(ctx), e.method(), m, r.response, waits, grpc.Trailer(&trailer))

	if values := trailer[failureTrailer]; len(values) > 0 {
		failure := new(storagepb.Failure)
		if failure.UnmarshalVTUnsafe([]byte(values[0])) == nil {
			r.failure = failure
		}
	}
	return r
}

// method returns the full name of the RPC.
func (e *encoding) method() string {
	return "/" + storagepb.StorageService_ServiceDesc.ServiceName + "/" + e.rpc
}

// describe returns the service for gRPC, in which the table serves the unary RPCs of all requests.
func (s *service) describe() *grpc.ServiceDesc {
	desc := storagepb.StorageService_ServiceDesc
	desc.Methods = slices.Clone(desc.Methods)
	for i, method := range desc.Methods {
		at := slices.IndexFunc(encodings, func(e *encoding) bool { return e.rpc == method.MethodName })
		if at >= 0 {
			desc.Methods[i].Handler = s.handlerOf(encodings[at])
		}
	}
	return &desc
}

func (s *service) handlerOf(e *encoding) grpc.MethodHandler {
	info := &grpc.UnaryServerInfo{Server: s, FullMethod: e.method()}
	handle := func(ctx context.Context, m any) (any, error) { return s.server.serveUnary(ctx, e, m.(codec.Message)) }

	return func(_ any, ctx context.Context, receive func(any) error, around grpc.UnaryServerInterceptor) (any, error) {
		m := e.newRequest()
		if err := receive(m); err != nil {
			return nil, err
		}
		return around(ctx, m, info, handle)
	}
}

// serveUnary is the node's side of Client.invoke.
func (s *Server) serveUnary(ctx context.Context, e *encoding, m codec.Message) (any, error) {
	r := serve(ctx, s.opts.Replica, readHeader(m), e.decodeRequest(m))
	if r.failure != nil {
		// The trailer can be refused only if the caller has left.
		_ = grpc.SetTrailer(ctx, metadata.Pairs(failureTrailer, string(marshal(r.failure))))
	}

	switch resp := r.response.(type) {
	case *storagepb.DescribeResponse:
		resp.Zone = s.opts.Zone // The zone belongs to the process, and the replica does not know it.
	case *storagepb.ChecksumsResponse:
		if !m.(*storagepb.ChecksumsRequest).Sizes {
			s.compared.Add(int64(m.SizeVT() + resp.SizeVT()))
		}
	}
	return r.response, r.status
}
