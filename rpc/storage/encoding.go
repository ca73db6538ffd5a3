package storage

import (
	"context"
	"fmt"
	"reflect"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/internal/codec"
	"github.com/pairdb/coordinator/rpc/internal/storagepb"
)

// route is the way on which a request travels to a node.
type route uint8

const (
	// viaRPC is a unary call, which waits for its connection if the node is known to be up.
	viaRPC route = iota
	// viaRPCAtOnce is a unary call that never waits for a connection, because it would hold up writes or other nodes.
	viaRPCAtOnce
	// viaStreamIfShort is the stream of operations for a short scan (short_scan.go), and otherwise viaRPC.
	viaStreamIfShort
	// viaPollsIfWaiting is the stream of polls for a request that waits (polls.go), and otherwise viaRPC.
	viaPollsIfWaiting
	// viaPing is an operation on the stream that also serves as the ping of an idle node (summary.go).
	viaPing
)

// encoding is a row of the table in requests.go: how one type of request and its response cross the network.
type encoding struct {
	rpc    string
	route  route
	action string // action begins the text of an error, before the node's name.

	newRequest, newResponse func() codec.Message

	encodeRequest  func(coord.Header, coord.NodeRequest) codec.Message
	decodeRequest  func(codec.Message) coord.NodeRequest // The result is nil if the message stands for no request.
	encodeResponse func(coord.NodeRequest, any) codec.Message
	decodeResponse func(coord.NodeRequest, codec.Message) (any, error)

	request reflect.Type
}

// row returns an encoding, whose functions the compiler has checked against each other. In and Out are the messages
// of the RPC. Rows that share an RPC also share decodeRequest.
func row[Request coord.Request[Response], Response, In, Out any](
	rpc string, route route, action string,
	encodeRequest func(coord.Header, Request) *In,
	decodeRequest func(*In) coord.NodeRequest,
	encodeResponse func(Request, Response) *Out,
	decodeResponse func(Request, *Out) (Response, error),
) *encoding {
	return &encoding{
		rpc: rpc, route: route, action: action, request: reflect.TypeFor[Request](),
		newRequest:  func() codec.Message { return any(new(In)).(codec.Message) },
		newResponse: func() codec.Message { return any(new(Out)).(codec.Message) },
		encodeRequest: func(h coord.Header, req coord.NodeRequest) codec.Message {
			return any(encodeRequest(h, req.(Request))).(codec.Message)
		},
		decodeRequest: func(m codec.Message) coord.NodeRequest { return decodeRequest(any(m).(*In)) },
		encodeResponse: func(req coord.NodeRequest, resp any) codec.Message {
			return any(encodeResponse(req.(Request), resp.(Response))).(codec.Message)
		},
		decodeResponse: func(req coord.NodeRequest, m codec.Message) (any, error) {
			return decodeResponse(req.(Request), any(m).(*Out))
		},
	}
}

// encodingOf returns the encoding of a request, or why the request cannot be sent. A malformed request must not be
// sent, because its message could stand for another one: a search for garbage without a grace period is a scan.
func encodingOf(req coord.NodeRequest) (*encoding, error) {
	request := reflect.TypeOf(req)
	for _, e := range encodings {
		if e.request == request {
			return e, req.Check()
		}
	}
	return nil, fmt.Errorf("%w: %w: unknown request %T", coord.ErrReplicaRejected, coord.ErrInvalidRequest, req)
}

// readHeader returns the header of a request's message, which has the fields that apply (see coord.FencingOf).
func readHeader(m codec.Message) (h coord.Header) {
	if m, ok := m.(interface{ GetEpoch() uint64 }); ok {
		h.Epoch = m.GetEpoch()
	}
	if m, ok := m.(interface{ GetGeneration() uint64 }); ok {
		h.Generation = m.GetGeneration()
	}
	return h
}

// result is what every route brings back for a request.
type result struct {
	failure  *storagepb.Failure // failure is the node's error, or nil. It overrules the other fields.
	status   error              // status is the gRPC status of a failed call.
	response codec.Message      // response is valid if status is nil.
}

// serve passes a decoded request to a node, and encodes the result.
func serve(ctx context.Context, node coord.Asker, h coord.Header, req coord.NodeRequest) result {
	var resp any
	e, err := encodingOf(req)
	if err == nil {
		resp, err = node.Ask(ctx, h, req)
	}
	if err != nil {
		return result{failure: failureMessage(err), status: statusOf(err)}
	}
	return result{response: e.encodeResponse(req, resp)}
}

// read is the inverse of serve.
func (e *encoding) read(req coord.NodeRequest, r result) (any, error) {
	if r.failure != nil {
		return nil, readFailure(r.failure)
	}
	if r.status != nil {
		return nil, readStatus(r.status)
	}
	resp, err := e.decodeResponse(req, r.response)
	if err != nil {
		return nil, malformed("%v", err)
	}
	return resp, nil
}

// pack puts a result into a message, for a route without a gRPC status.
func (r result) pack(m *storagepb.ScanReply) {
	m.Failure = r.failure
	if r.status != nil {
		s := status.Convert(r.status)
		m.Code = uint32(s.Code())
		m.Error = s.Message()
		return
	}
	m.Response = marshal(r.response)
}

// unpack is the inverse of pack. The result shares the memory of the message.
func (e *encoding) unpack(m *storagepb.ScanReply) result {
	r := result{failure: m.Failure, status: status.Error(codes.Code(m.Code), m.Error), response: e.newResponse()}
	if err := r.response.UnmarshalVTUnsafe(m.Response); err != nil {
		r.status = status.Errorf(codes.DataLoss, "decode the response: %v", err)
	}
	return r
}

// marshal encodes a message.
func marshal(m codec.Message) []byte {
	encoded := make([]byte, m.SizeVT())
	_, _ = m.MarshalToSizedBufferVT(encoded) // The generated code has no error of its own.
	return encoded
}
