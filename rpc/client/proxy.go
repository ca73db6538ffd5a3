package client

import (
	"context"
	"errors"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/internal/codec"
	"github.com/pairdb/coordinator/rpc/internal/stream"
)

// acceptTimeout limits the wait for the response headers. A proxy keeps the connection alive
// while the coordinator is silent, and may route the next RPC to another coordinator.
const acceptTimeout = 5 * time.Second

// prefixBytes is the size of the header that gRPC sends before each message.
const prefixBytes = 5

// expectingConn sends a request that writes keys only after the coordinator has confirmed that the RPC has arrived.
// An error before that confirmation gets the outcome not_applied.
//
// A proxy's status cannot replace this round trip: 502 may mean a refused connection, or a connection
// that broke after the write.
type expectingConn struct{ *grpc.ClientConn }

func (c expectingConn) Invoke(
	ctx context.Context, method string, request, response any, options ...grpc.CallOption,
) error {
	if !writesKeys(method) || slices.Contains(options, SendAtOnce()) {
		return c.ClientConn.Invoke(ctx, method, request, response, options...)
	}
	ctx, cancel := context.WithCancel(expecting(ctx))
	defer cancel()
	// Fill in the grpc.Peer options now. Callers treat an RPC without a peer as unsent,
	// and gRPC sets the peer only at the end.
	var peers []*peer.Peer
	options = slices.DeleteFunc(slices.Clone(options), func(o grpc.CallOption) bool {
		p, ok := o.(grpc.PeerCallOption)
		if ok {
			peers = append(peers, p.PeerAddr)
		}
		return ok
	})
	if m, ok := request.(codec.Message); ok && m.SizeVT() > inlineBytes {
		// Announce the length, so that a proxy rejects a large body at once instead of breaking the stream later.
		ctx = metadata.AppendToOutgoingContext(ctx, "content-length", strconv.Itoa(prefixBytes+m.SizeVT()))
		options = append(options, grpc.UseCompressor(encoding.Identity))
	}
	s, err := c.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, method, options...)
	if err != nil {
		return err
	}
	err = awaitHeaders(s, cancel)
	if reached, ok := peer.FromContext(s.Context()); ok {
		for _, p := range peers {
			*p = *reached
		}
	}
	if err != nil {
		withheld := callError(err, true)
		withheld.Outcome = NotApplied
		return withheld.GRPCStatus().Err()
	}
	err = exchange(s, request, response)
	if err != nil && broken(status.Convert(err).Message()) {
		return callError(err, true).GRPCStatus().Err()
	}
	return err
}

// SendAtOnce is an option for the RPCs of Client.Conn. A write then does not wait for the coordinator to confirm that
// the RPC has arrived. SendAtOnce saves a round trip, but any error of a proxy leaves the write in doubt.
func SendAtOnce() grpc.CallOption { return sendAtOnce{} }

type sendAtOnce struct{ grpc.EmptyCallOption }

// exchange sends the request of an RPC that has reached a coordinator, and receives the empty message that confirms
// the arrival, the response and the trailers.
func exchange(s grpc.ClientStream, request, response any) error {
	err := s.SendMsg(request)
	if err == nil {
		err = s.RecvMsg(new(emptypb.Empty))
	}
	if err == nil {
		err = s.RecvMsg(response)
	}
	if errors.Is(err, io.EOF) {
		return status.Error(codes.Internal, "the RPC ended without a response")
	}
	if err == nil {
		_ = s.RecvMsg(new(emptypb.Empty)) // The response counts even if the trailers are lost.
	}
	return err
}

// expecting adds the header that asks the coordinator to confirm an RPC's arrival, like HTTP's "Expect: 100-continue".
func expecting(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(ctx, stream.ExpectHeader, "accept")
}

// writesKeys reports whether a unary method changes keys, so that a retry could apply the change twice.
func writesKeys(method string) bool {
	switch method {
	case coordinatorpb.CoordinatorService_WriteKeyValue_FullMethodName,
		coordinatorpb.CoordinatorService_DeleteKeyValue_FullMethodName,
		coordinatorpb.CoordinatorService_IncrementKeyValue_FullMethodName,
		coordinatorpb.CoordinatorService_BatchWrite_FullMethodName,
		coordinatorpb.CoordinatorService_Transact_FullMethodName:
		return true
	}
	return false
}

// awaitHeaders waits for the response headers, or returns why the RPC ended. After acceptTimeout, cancel ends the RPC.
func awaitHeaders(s grpc.ClientStream, cancel context.CancelFunc) error {
	timeout := time.AfterFunc(acceptTimeout, cancel)
	headers, err := s.Header()
	if !timeout.Stop() {
		return status.Errorf(codes.Unavailable, "no response within %v", acceptTimeout)
	}
	if headers != nil || err != nil {
		return err
	}
	if err := s.RecvMsg(new(emptypb.Empty)); err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	return status.Error(codes.Unavailable, "the RPC ended before it was accepted")
}

// interpretProxy reclassifies an error that comes from a proxy. gRPC reports most proxy errors as
// internal or unknown errors, which are not retried.
func (e *Error) interpretProxy(mutation bool) {
	code, text, responded := proxyResponse(e.Message)
	switch {
	case code == http.StatusRequestEntityTooLarge:
		*e = *invalid(mutation, text)
	case code >= http.StatusInternalServerError, code == http.StatusRequestTimeout:
		e.Code = codes.Unavailable
		e.Message = text
	case responded:
		e.Message = text
	case e.Code != codes.DeadlineExceeded && broken(e.Message):
		e.Code = codes.Unavailable
	}
}

// httpStatus matches the start of gRPC's error message for a response that is plain HTTP.
var httpStatus = regexp.MustCompile(`^unexpected HTTP status code received from server: (\d{3}) `)

// proxyResponse extracts a proxy's HTTP status from an error message, and returns a short description.
func proxyResponse(message string) (code int, text string, ok bool) {
	found := httpStatus.FindStringSubmatch(message)
	if found == nil {
		return 0, "", false
	}
	code, _ = strconv.Atoi(found[1]) // The pattern matches only digits.
	text = strings.TrimSpace("the proxy responded with " + found[1] + " " + http.StatusText(code))
	if code == http.StatusRequestEntityTooLarge {
		text += ": raise its limit for the body of a request"
	}
	return code, text, true
}

// broken reports whether the message of an error says that a response was cut off.
func broken(message string) bool {
	return strings.HasPrefix(message, "stream terminated by RST_STREAM") ||
		message == "server closed the stream without sending trailers"
}
