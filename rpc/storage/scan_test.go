package storage

import (
	"context"
	"errors"
	"reflect"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/ring"
	"github.com/pairdb/coordinator/rpc/internal/storagepb"
)

// scanCall is a call of a replica, and the message that stands for it in release 0.4.0.
type scanCall struct {
	method  string
	args    []any // args follow the context.
	message *storagepb.ScanRequest
}

func scanCalls() map[string]scanCall {
	span := ring.Span{First: 10, Last: 20}
	wireSpan := &storagepb.Span{First: 10, Last: 20}
	everything := &storagepb.Span{Last: 1<<64 - 1}
	after := &coord.Position{Token: 11, Keyspace: "t", Key: "k"}
	wireAfter := &storagepb.Position{Token: 11, Keyspace: "t", Key: "k"}

	return map[string]scanCall{
		"copy a range": {"Scan", []any{coord.ScanRequest{
			Epoch: 1, Generation: 2, Span: span, Keyspace: "t", Tokens: []ring.Token{12}, After: after, Limit: 3,
			ValueBytes: 4, ValueFilter: coord.NoValues,
		}}, &storagepb.ScanRequest{
			Epoch: 1, Generation: 2, Span: wireSpan, Keyspace: "t", Tokens: []uint64{12}, After: wireAfter, Limit: 3,
			ValueBytes: 4, ValueFilter: 2,
		}},
		"list by name": {"List", []any{coord.ListRequest{
			Epoch: 1, Generation: 2, Keyspace: "t", ForClient: true, Order: coord.ByNameReversed, Span: span,
			Start: "a", End: "z", Prefix: "p", Skip: []string{"s"}, Brief: true, Delimiter: "/", After: after,
			Limit: 3, MaxVisited: 5, ValueBytes: 4, ValueFilter: coord.CheapValues,
		}}, &storagepb.ScanRequest{
			Epoch: 1, Generation: 2, Keyspace: "t", ForClient: true, Order: 2, Span: wireSpan,
			Start: "a", End: "z", Prefix: "p", Skip: []string{"s"}, Brief: true, Delimiter: "/", After: wireAfter,
			Limit: 3, MaxVisited: 5, ValueBytes: 4, ValueFilter: 1,
		}},
		"list by token for a client": {
			"List", []any{coord.ListRequest{Keyspace: "t", ForClient: true, Span: span, Limit: 3}},
			&storagepb.ScanRequest{Keyspace: "t", ForClient: true, Span: wireSpan, Limit: 3},
		},
		"list by token for a backup": {
			"List", []any{coord.ListRequest{Keyspace: "t", Skip: []string{"s"}, Span: span, Limit: 3}},
			&storagepb.ScanRequest{Keyspace: "t", Skip: []string{"s"}, Span: wireSpan, Limit: 3},
		},
		"claim a range": {"ClaimRange", []any{
			coord.ListRequest{Keyspace: "t", Order: coord.ByName, Span: span, Prefix: "p", Limit: 3},
			coord.Claim{Transaction: 6, For: 7},
		}, &storagepb.ScanRequest{
			Keyspace: "t", Order: 1, Span: wireSpan, Prefix: "p", Limit: 3, Claim: 6, ClaimFor: 7,
		}},
		"end claims": {"EndClaims", []any{"t", coord.Since(6)}, &storagepb.ScanRequest{
			Keyspace: "t", ForClient: true, Span: everything, Order: 1, Skip: []string{""}, Limit: 1, Claim: 6,
		}},
		"find garbage": {"FindGarbage", []any{coord.GarbageRequest{
			Epoch: 1, Generation: 2, Span: span, Keyspace: "t", Prefix: "p", DeadFor: 8, ReceiptTTL: 9,
			After: after, Limit: 3,
		}}, &storagepb.ScanRequest{
			Epoch: 1, Generation: 2, Span: wireSpan, Keyspace: "t", Prefix: "p", DeadFor: 8, ReceiptTtl: 9,
			After: wireAfter, Limit: 3,
		}},
		"export a snapshot": {"ExportSnapshot", []any{coord.SnapshotRequest{
			Generation: 2, Snapshot: 6, Keyspace: "t", Since: coord.Moment{Incarnation: 7, Clock: 8},
			After: after, Limit: 3, ValueBytes: 4,
		}}, &storagepb.ScanRequest{
			Generation: 2, Snapshot: 6, Keyspace: "t", Since: &storagepb.Moment{Incarnation: 7, Clock: 8},
			Span: everything, Skip: coord.InternalPrefixes(), After: wireAfter, Limit: 3, ValueBytes: 4,
		}},
		"read the journal": {
			"Journal", []any{coord.JournalRequest{Epoch: 1, Generation: 2, Span: span, Keyspace: "t", Limit: 3}},
			&storagepb.ScanRequest{Journal: true, Epoch: 1, Generation: 2, Span: wireSpan, Keyspace: "t", Limit: 3},
		},
		"ask for the incarnation": {
			"Incarnation", []any{uint64(1), uint64(2)},
			&storagepb.ScanRequest{Epoch: 1, Generation: 2, Span: new(storagepb.Span), Limit: 1},
		},
	}
}

// scanStub keeps the last request of the RPC Scan, and responds with an empty message.
type scanStub struct {
	storagepb.StorageServiceClient
	sent *storagepb.ScanRequest
}

func (s *scanStub) Scan(
	_ context.Context, m *storagepb.ScanRequest, _ ...grpc.CallOption,
) (*storagepb.ScanResponse, error) {
	s.sent = m
	return new(storagepb.ScanResponse), nil
}

// send makes a call on a client, and returns the message that it sends, or nil.
func (c scanCall) send(t *testing.T, client *Client) *storagepb.ScanRequest {
	stub := new(scanStub)
	client.stub = stub
	args := []reflect.Value{reflect.ValueOf(t.Context())}
	for _, arg := range c.args {
		args = append(args, reflect.ValueOf(arg))
	}
	reflect.ValueOf(client).MethodByName(c.method).Call(args)
	return stub.sent
}

func TestEachScanCallSendsTheMessageOfRelease040(t *testing.T) {
	client := startNode(t, newMemoryReplica()).connect(Options{})
	client.small.scans.Store(false) // The greeting of that release lacks serves_scans.
	for name, call := range scanCalls() {
		if got := call.send(t, client); !proto.Equal(got, call.message) {
			t.Errorf("%s: got %v, want %v", name, got, call.message)
		}
	}
}

// For example, a search for garbage without a grace period would list all keys.
func TestCallThatANodeWouldTakeForAnotherIsNotSent(t *testing.T) {
	client := startNode(t, newMemoryReplica()).connect(Options{})
	listing := coord.ListRequest{Keyspace: "t", Order: coord.ByName, Limit: 1}
	for _, call := range []scanCall{
		{method: "List", args: []any{coord.ListRequest{Limit: 1}}},
		{method: "ClaimRange", args: []any{listing, coord.Claim{Transaction: 1}}},
		{method: "ClaimRange", args: []any{listing, coord.Claim{For: 1}}},
		{method: "FindGarbage", args: []any{coord.GarbageRequest{Limit: 1}}},
		{method: "ExportSnapshot", args: []any{coord.SnapshotRequest{Keyspace: "t", Limit: 1}}},
	} {
		if sent := call.send(t, client); sent != nil {
			t.Errorf("%s%+v has sent %v", call.method, call.args, sent)
		}
	}
}

// lastCall is a replica that keeps the last call for many keys, and has no journal.
type lastCall struct {
	coord.Replica
	scanCall
}

func (l *lastCall) note(method string, args ...any) (coord.ScanPage, error) {
	l.scanCall = scanCall{method: method, args: args}
	return coord.ScanPage{}, nil
}

func (l *lastCall) Scan(_ context.Context, req coord.ScanRequest) (coord.ScanPage, error) {
	return l.note("Scan", req)
}

func (l *lastCall) List(_ context.Context, req coord.ListRequest) (coord.ScanPage, error) {
	return l.note("List", req)
}

func (l *lastCall) ClaimRange(_ context.Context, req coord.ListRequest, claim coord.Claim) (coord.ScanPage, error) {
	return l.note("ClaimRange", req, claim)
}

func (l *lastCall) EndClaims(_ context.Context, keyspace string, transaction coord.Since) error {
	_, err := l.note("EndClaims", keyspace, transaction)
	return err
}

func (l *lastCall) FindGarbage(_ context.Context, req coord.GarbageRequest) (coord.ScanPage, error) {
	return l.note("FindGarbage", req)
}

func (l *lastCall) ExportSnapshot(_ context.Context, req coord.SnapshotRequest) (coord.ScanPage, error) {
	return l.note("ExportSnapshot", req)
}

func (l *lastCall) Journal(_ context.Context, req coord.JournalRequest) ([]coord.JournalEntry, error) {
	_, _ = l.note("Journal", req)
	return nil, coord.ErrIndexIncomplete
}

func TestEachMessageOfRelease040MakesItsScanCall(t *testing.T) {
	for name, want := range scanCalls() {
		if want.method == "Incarnation" { // Its message has no mark, and any page answers it.
			want.method = "Scan"
			want.args = []any{coord.ScanRequest{Epoch: 1, Generation: 2, Limit: 1}}
		}
		got := new(lastCall)
		must.Value((&service{replica: got}).Scan(t.Context(), want.message))(t)
		if got.method != want.method || !reflect.DeepEqual(got.args, want.args) {
			t.Errorf("%s: got %s%+v, want %s%+v", name, got.method, got.args, want.method, want.args)
		}
	}
}

func TestMessageOfTwoScanCallsIsRejected(t *testing.T) {
	for _, m := range []*storagepb.ScanRequest{
		{Order: 1, Snapshot: 1}, {Order: 1, DeadFor: 1}, {Journal: true, Claim: 1},
		{Since: &storagepb.Moment{Clock: 1}},
	} {
		m.Keyspace = "t"
		m.Limit = 1
		if _, err := (&service{replica: new(lastCall)}).Scan(t.Context(), m); err == nil {
			t.Errorf("%v was accepted", m)
		}
	}
}

func TestMissingJournalIsAResponseWithoutOne(t *testing.T) {
	call := scanCalls()["read the journal"]
	resp := must.Value((&service{replica: new(lastCall)}).Scan(t.Context(), call.message))(t)
	if resp.Journal != nil {
		t.Errorf("the node has sent %v", resp)
	}

	client := startNode(t, newMemoryReplica()).connect(Options{})
	client.stub = new(scanStub)
	_, err := client.Journal(t.Context(), coord.JournalRequest{Keyspace: "t", Limit: 1})
	if !errors.Is(err, coord.ErrIndexIncomplete) {
		t.Errorf("the client has returned %v", err)
	}
}
