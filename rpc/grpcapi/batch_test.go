package grpcapi

import (
	"bytes"
	"context"
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/fakeengine"
	"github.com/pairdb/coordinator/ops/test/support/must"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/internal/batch"
)

func TestBatches(t *testing.T) {
	_, conn := start(t, entry.Options{Engine: fakeengine.Parts(&script{
		write: func(_ context.Context, r coord.WriteRequest) (coord.WriteResult, error) {
			if r.Key == "fails" {
				return coord.WriteResult{}, &coord.WriteError{Outcome: coord.InDoubt, Err: coord.ErrNoQuorum}
			}
			if r.Tenant != "acme" || r.Level != coord.All || r.Delete != (r.Key == "gone") ||
				(!r.Delete && string(r.Value) != "value of "+r.Key) ||
				time.Until(r.Deadline) > 10*time.Second {
				return coord.WriteResult{}, fmt.Errorf("asked for %+v", r)
			}
			return coord.WriteResult{
				Clock: clockOf("c1"), Replicas: 3, Level: r.Level, Duplicate: r.IdempotencyKey != "",
			}, nil
		},
		read: func(_ context.Context, r coord.ReadRequest) (coord.ReadResult, error) {
			if r.Key == "absent" {
				return coord.ReadResult{}, coord.ErrKeyNotFound
			}
			if r.Tenant != "acme" || r.Level != coord.One {
				return coord.ReadResult{}, fmt.Errorf("asked for %+v", r)
			}
			return coord.ReadResult{
				Value: []byte("value of " + r.Key), Clock: clockOf("c1"), UpdatedAt: time.UnixMilli(5),
			}, nil
		},
	})})
	client := pb.NewCoordinatorServiceClient(conn)
	ctx := testContext(t)
	req := &pb.BatchWriteRequest{TenantId: "acme", Consistency: "all", Items: []*pb.BatchWriteItem{
		{Key: "a", Value: []byte("value of a"), IdempotencyKey: "i"},
		{Key: "gone", Delete: true},
		{Key: "", Value: []byte("x")},
		{Key: "fails"},
		{Key: "i", IdempotencyKey: strings.Repeat("i", coord.MaxIDBytes+1)},
	}}
	for i := range 500 {
		key := fmt.Sprint("k", i)
		req.Items = append(req.Items, &pb.BatchWriteItem{Key: key, Value: []byte("value of " + key)})
	}
	w, err := client.BatchWrite(ctx, req)
	if err != nil {
		t.Fatal(err)
	}
	if len(w.Results) != len(req.Items) {
		t.Fatalf("%d results, want %d", len(w.Results), len(req.Items))
	}
	for i, r := range w.Results {
		item := req.Items[i]
		reason := map[int]string{2: "INVALID_REQUEST", 3: "QUORUM_NOT_REACHED", 4: "INVALID_REQUEST"}[i]
		if r.Status.GetReason() != reason || (r.Response == nil) != (reason != "") {
			t.Errorf("item %d: %v", i, r)
			continue
		}
		a := r.Response
		if a != nil && (!a.Success || a.Key != item.Key || a.ReplicaCount != 3 || a.Consistency != "all" ||
			a.IsDuplicate != (i == 0) || len(a.VectorClock.Entries) != 1 ||
			(item.IdempotencyKey != "" && a.IdempotencyKey != item.IdempotencyKey) ||
			(item.IdempotencyKey == "" && len(a.IdempotencyKey) != 32)) {
			t.Errorf("item %d: %v", i, a)
		}
	}

	ask := &pb.BatchReadRequest{TenantId: "acme", Consistency: "one", Keys: []string{"absent", "", "a"}}
	for i := range 500 {
		ask.Keys = append(ask.Keys, fmt.Sprint("k", i))
	}
	r, err := client.BatchRead(ctx, ask)
	if err != nil {
		t.Fatal(err)
	}
	for i, result := range r.Results {
		reason := map[int]string{0: "KEY_NOT_FOUND", 1: "INVALID_REQUEST"}[i]
		if result.Status.GetReason() != reason || (result.Response == nil) != (reason != "") {
			t.Errorf("key %d: %v", i, result)
			continue
		}
		a := result.Response
		if a != nil &&
			(!a.Success || a.Key != ask.Keys[i] || string(a.Value) != "value of "+a.Key || a.UpdatedAt != 5) {
			t.Errorf("key %d: %v", i, a)
		}
	}
}

func TestInvalidBatches(t *testing.T) {
	client := startClient(t, &script{})
	ctx := testContext(t)
	items := func(n, size int) (all []*pb.BatchWriteItem) {
		for i := range n {
			all = append(all, &pb.BatchWriteItem{Key: fmt.Sprint(i), Value: make([]byte, size)})
		}
		return all
	}
	for name, req := range map[string]*pb.BatchWriteRequest{
		"no tenant":      {Items: items(1, 0)},
		"level":          {TenantId: "t", Consistency: "most", Items: items(1, 0)},
		"empty":          {TenantId: "t"},
		"too many":       {TenantId: "t", Items: items(coord.MaxReadKeys+1, 0)},
		"too many bytes": {TenantId: "t", Items: items(6, 1_800_000)},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := client.BatchWrite(ctx, req)
			failureOf(t, err).want(t, codes.InvalidArgument, "INVALID_REQUEST", "not_applied")
			if len(req.Items) == 6 {
				return
			}
			read := &pb.BatchReadRequest{TenantId: req.TenantId, Consistency: req.Consistency}
			for _, item := range req.Items {
				read.Keys = append(read.Keys, item.Key)
			}
			_, err = client.BatchRead(ctx, read)
			failureOf(t, err).want(t, codes.InvalidArgument, "INVALID_REQUEST", "")
		})
	}
}

// The response to a batch read is limited in size, and so are the values that are held for
// it.
func TestBatchReadOfLargeValues(t *testing.T) {
	value := bytes.Repeat([]byte("v"), 3<<20)
	var underWay, most atomic.Int64
	_, conn := start(t, entry.Options{
		Engine: fakeengine.Parts(&script{read: func(context.Context, coord.ReadRequest) (coord.ReadResult, error) {
			for n := underWay.Add(1); ; {
				if seen := most.Load(); n <= seen || most.CompareAndSwap(seen, n) {
					break
				}
			}
			defer underWay.Add(-1)
			return coord.ReadResult{Value: value}, nil
		}}),
	})
	req := &pb.BatchReadRequest{TenantId: "t"}
	for i := range 200 {
		req.Keys = append(req.Keys, fmt.Sprint(i))
	}
	for _, c := range []struct {
		limit int32
		found int // values that fit
	}{{0, 1}, {1, 1}, {8 << 20, 2}, {1 << 30, 10}} {
		req.MaxResponseBytes = c.limit
		resp, err := pb.NewCoordinatorServiceClient(conn).BatchRead(testContext(t), req)
		if err != nil {
			t.Fatal(err)
		}
		for i, r := range resp.Results {
			if ok := i < c.found; ok != (r.Status == nil) || (ok && len(r.Response.Value) != len(value)) ||
				(!ok && (r.Status.Reason != "OVERLOADED" || r.Status.RetryDelayMs == 0)) {
				t.Errorf("limit %d, key %d: %d bytes, %v", c.limit, i, len(r.GetResponse().GetValue()), r.Status)
			}
		}
	}
	if n := most.Load(); n > 2*batch.FirstReads {
		t.Errorf("%d reads were in flight at once", n)
	}
}

// A client with gRPC's default limits can read all keys, whatever the sizes of their
// values. Only a value that no such client can receive is an error, which says what to do.
func TestBatchReadWithDefaultLimits(t *testing.T) {
	server, _ := start(t, entry.Options{
		Engine: fakeengine.Parts(&script{read: func(_ context.Context, r coord.ReadRequest) (coord.ReadResult, error) {
			size, err := strconv.Atoi(strings.TrimLeft(r.Key, "k"))
			return coord.ReadResult{Value: make([]byte, size), Clock: clockOf("c1")}, err
		}}),
	})
	lis := listen(t)
	go server.Serve(lis)
	conn, err := grpc.NewClient(lis.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	var keys []string
	for i := range entry.MaxBatchItems {
		size := 100 * i
		if i%100 == 0 {
			size = defaultResponse - responseOverhead // the largest one
		}
		keys = append(keys, strings.Repeat("k", i)+strconv.Itoa(size))
	}
	keys[0] = strconv.Itoa(5 << 20)
	client := pb.NewCoordinatorServiceClient(conn)
	ctx := t.Context() // With the race detector, a busy machine needs longer than testContext allows.
	for rounds := 0; len(keys) > 0; rounds++ {
		resp, err := client.BatchRead(ctx, &pb.BatchReadRequest{TenantId: "t", Keys: keys})
		if err != nil {
			t.Fatalf("%d keys are left: %v", len(keys), err)
		}
		var left []string
		for i, r := range resp.Results {
			switch {
			case r.Status.GetReason() == "OVERLOADED":
				left = append(left, keys[i])
			case rounds == 0 && i == 0:
				m := r.Status.GetMessage()
				if !strings.Contains(m, "max_response_bytes") || !strings.Contains(m, "grpc.MaxCallRecvMsgSize") {
					t.Errorf("a value of 5 MiB: %v", r)
				}
			case r.Status != nil:
				t.Errorf("key %d: %v", i, r.Status)
			}
		}
		if len(left) == len(keys) {
			t.Fatalf("none of %d keys was answered", len(keys))
		}
		keys = left
	}
}

func TestBatchOfAClientThatGoesAway(t *testing.T) {
	entered := make(chan struct{}, 1)
	leave := make(chan struct{})
	server, conn := start(t, entry.Options{
		Engine: fakeengine.Parts(&script{read: func(context.Context, coord.ReadRequest) (coord.ReadResult, error) {
			entered <- struct{}{}
			<-leave
			return coord.ReadResult{}, nil
		}}),
	})
	defer close(leave)
	ctx, cancel := context.WithCancel(testContext(t))
	go func() {
		<-entered
		cancel()
	}()
	_, err := pb.NewCoordinatorServiceClient(conn).BatchRead(ctx,
		&pb.BatchReadRequest{TenantId: "t", Keys: []string{"k"}})
	if err == nil {
		t.Error("the batch succeeded")
	}
	must.Eventually(t, "nothing is in flight", func() bool { return server.service.gate.Traffic.InFlight() == 0 })
}
