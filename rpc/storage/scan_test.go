package storage

import (
	"errors"
	"reflect"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/ring"
	"github.com/pairdb/coordinator/rpc/internal/storagepb"
)

// scanCall is a request, and the message that stands for it in release 0.6.0.
type scanCall struct {
	request coord.NodeRequest
	message *storagepb.ScanRequest
}

func scanCalls() map[string]scanCall {
	span := ring.Span{First: 10, Last: 20}
	wireSpan := &storagepb.Span{First: 10, Last: 20}
	everything := &storagepb.Span{Last: 1<<64 - 1}
	after := &coord.Position{Token: 11, Keyspace: "t", Key: "k"}
	wireAfter := &storagepb.Position{Token: 11, Keyspace: "t", Key: "k"}

	return map[string]scanCall{
		"copy a range": {coord.ScanRequest{
			Span: span, Keyspace: "t", Tokens: []ring.Token{12}, After: after, Limit: 3,
			ValueBytes: 4, ValueFilter: coord.NoValues,
		}, &storagepb.ScanRequest{
			Epoch: 1, Generation: 2, Span: wireSpan, Keyspace: "t", Tokens: []uint64{12}, After: wireAfter, Limit: 3,
			ValueBytes: 4, ValueFilter: 2,
		}},
		"list by name": {coord.ListRequest{
			Keyspace: "t", ForClient: true, Order: coord.ByNameReversed, Span: span,
			Start: "a", End: "z", Prefix: "p", Skip: []string{"s"}, Brief: true, Delimiter: "/", After: after,
			Limit: 3, MaxVisited: 5, ValueBytes: 4, ValueFilter: coord.CheapValues,
		}, &storagepb.ScanRequest{
			Epoch: 1, Generation: 2, Keyspace: "t", ForClient: true, Order: 2, Span: wireSpan,
			Start: "a", End: "z", Prefix: "p", Skip: []string{"s"}, Brief: true, Delimiter: "/", After: wireAfter,
			Limit: 3, MaxVisited: 5, ValueBytes: 4, ValueFilter: 1,
		}},
		"list by token for a client": {
			coord.ListRequest{Keyspace: "t", ForClient: true, Span: span, Limit: 3},
			&storagepb.ScanRequest{Keyspace: "t", ForClient: true, Span: wireSpan, Limit: 3},
		},
		"list by token for a backup": {
			coord.ListRequest{Keyspace: "t", Skip: []string{"s"}, Span: span, Limit: 3},
			&storagepb.ScanRequest{Keyspace: "t", Skip: []string{"s"}, Span: wireSpan, Limit: 3},
		},
		"claim a range": {coord.ClaimRangeRequest{
			ListRequest: coord.ListRequest{Keyspace: "t", Order: coord.ByName, Span: span, Prefix: "p", Limit: 3},
			Claim:       coord.Claim{Transaction: 6, For: 7},
		}, &storagepb.ScanRequest{
			Keyspace: "t", Order: 1, Span: wireSpan, Prefix: "p", Limit: 3, Claim: 6, ClaimFor: 7,
		}},
		"end claims": {coord.EndClaimsRequest{Keyspace: "t", Transaction: 6}, &storagepb.ScanRequest{
			Keyspace: "t", ForClient: true, Span: everything, Order: 1, Skip: []string{""}, Limit: 1, Claim: 6,
		}},
		"find garbage": {coord.GarbageRequest{
			Span: span, Keyspace: "t", Prefix: "p", DeadFor: 8, ReceiptTTL: 9,
			After: after, Limit: 3,
		}, &storagepb.ScanRequest{
			Epoch: 1, Generation: 2, Span: wireSpan, Keyspace: "t", Prefix: "p", DeadFor: 8, ReceiptTtl: 9,
			After: wireAfter, Limit: 3,
		}},
		"export a snapshot": {coord.SnapshotRequest{
			Snapshot: 6, Keyspace: "t", Since: coord.Moment{Incarnation: 7, Clock: 8},
			After: after, Limit: 3, ValueBytes: 4,
		}, &storagepb.ScanRequest{
			Generation: 2, Snapshot: 6, Keyspace: "t", Since: &storagepb.Moment{Incarnation: 7, Clock: 8},
			After: wireAfter, Limit: 3, ValueBytes: 4,
		}},
		"read the journal": {
			coord.JournalRequest{Span: span, Keyspace: "t", Limit: 3},
			&storagepb.ScanRequest{Journal: true, Epoch: 1, Generation: 2, Span: wireSpan, Keyspace: "t", Limit: 3},
		},
	}
}

func TestEachRequestForAPageHasTheMessageOfRelease060(t *testing.T) {
	for name, call := range scanCalls() {
		e := must.Value(encodingOf(call.request))(t)
		sent := e.encodeRequest(readHeader(call.message), call.request)
		if !proto.Equal(sent.(proto.Message), call.message) {
			t.Errorf("%s: got %v, want %v", name, sent, call.message)
		}
		if got := readScanRequest(call.message); !reflect.DeepEqual(got, call.request) {
			t.Errorf("%s: got %+v, want %+v", name, got, call.request)
		}
	}
}

// For example, a search for garbage without a grace period would list all keys.
func TestRequestThatANodeWouldTakeForAnotherIsNotSent(t *testing.T) {
	client := startNode(t, newMemoryReplica()).connect(Options{})
	listing := coord.ListRequest{Keyspace: "t", Order: coord.ByName, Limit: 1}
	for _, req := range []coord.NodeRequest{
		coord.ListRequest{Limit: 1},
		coord.ClaimRangeRequest{ListRequest: listing, Claim: coord.Claim{Transaction: 1}},
		coord.ClaimRangeRequest{ListRequest: listing, Claim: coord.Claim{For: 1}},
		coord.GarbageRequest{Limit: 1},
		coord.SnapshotRequest{Keyspace: "t", Limit: 1},
	} {
		if _, err := client.Ask(t.Context(), coord.Header{}, req); !errors.Is(err, coord.ErrInvalidRequest) {
			t.Errorf("%T%+v has the error %v", req, req, err)
		}
	}
}

func TestMessageOfTwoRequestsIsRejected(t *testing.T) {
	node := storagepb.NewStorageServiceClient(dial(t, startNode(t, newMemoryReplica()).address))
	for _, m := range []*storagepb.ScanRequest{
		{Order: 1, Snapshot: 1}, {Order: 1, DeadFor: 1}, {Journal: true, Claim: 1},
		{Since: &storagepb.Moment{Clock: 1}},
	} {
		m.Keyspace = "t"
		m.Limit = 1
		if _, err := node.Scan(t.Context(), m); status.Code(err) != codes.InvalidArgument {
			t.Errorf("%v has the error %v", m, err)
		}
	}
}

func TestResponseWithoutAJournalIsMalformed(t *testing.T) {
	req := coord.JournalRequest{Keyspace: "t", Limit: 1}
	_, err := must.Value(encodingOf(req))(t).read(req, result{response: new(storagepb.ScanResponse)})
	if !errors.Is(err, coord.ErrCorrupt) {
		t.Errorf("got the error %v", err)
	}
}
