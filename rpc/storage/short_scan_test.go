package storage

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/pairdb/coordinator/backends/pebble"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/ring"
	"github.com/pairdb/coordinator/rpc/internal/storagepb"
)

// listingReplica is a replica with another List.
type listingReplica struct {
	*memoryReplica
	list func(context.Context) error
}

func (r listingReplica) Ask(ctx context.Context, h coord.Header, req coord.NodeRequest) (any, error) {
	if _, ok := req.(coord.ListRequest); ok {
		return coord.ScanPage{}, r.list(ctx)
	}
	return r.memoryReplica.Ask(ctx, h, req)
}

func listingWith(list func(context.Context) error) coord.Replica {
	return listingReplica{newMemoryReplica(), list}
}

func shortListing() coord.ListRequest {
	return coord.ListRequest{
		Keyspace: "t", ForClient: true, Order: coord.ByName, Span: ring.Everything(), Brief: true, Limit: shortScanKeys,
	}
}

// alwaysRPC returns the options of a client that sends even short scans as RPCs.
func alwaysRPC() Options { return Options{Observed: func(context.Context) bool { return true }} }

func TestOnlyShortScansOfClientsSpareTheirRPC(t *testing.T) {
	onBothStreams(t, func(t *testing.T, start starter) {
		node := start(t, newMemoryReplica())
		long := shortListing()
		long.Limit++
		background := shortListing()
		background.ForClient = false
		claim := coord.Claim{Transaction: 1, For: time.Second}
		for name, tc := range map[string]struct {
			request  coord.NodeRequest
			options  Options
			wantRPCs int64
		}{
			"short":         {request: shortListing()},
			"claim":         {request: coord.ClaimRangeRequest{ListRequest: shortListing(), Claim: claim}},
			"end of claims": {request: coord.EndClaimsRequest{Keyspace: "t", Transaction: 1}},
			"long":          {request: long, wantRPCs: 1},
			"background":    {request: background, wantRPCs: 1},
			"traced":        {shortListing(), alwaysRPC(), 1},
		} {
			var sent traffic
			tc.options.StatsHandler = &sent
			must.Value(node.connect(tc.options).Ask(t.Context(), coord.Header{}, tc.request))(t)
			if sent.calls.Load() != tc.wantRPCs {
				t.Errorf("%s: %d RPCs, want %d", name, sent.calls.Load(), tc.wantRPCs)
			}
		}
	})
}

func TestShortScanFindsWhatItsRPCFinds(t *testing.T) {
	onBothStreams(t, func(t *testing.T, start starter) {
		replica, err := pebble.OpenNode(pebble.NodeOptions{ID: "storage-1", Dir: t.TempDir(), MinFreeBytes: 1})
		must.Succeed(t, err)
		t.Cleanup(func() { replica.Close() })
		node := start(t, replica)
		client := node.connect(Options{})
		for i := range 20 {
			done := make(ended, 1)
			call := applyCall(fmt.Sprintf("k%02d", i), version(int64(i+1), []byte{byte(i)}), done)
			call.Keyspace = "t"
			call.Epoch = 0
			client.Do(call)
			must.Succeed(t, done.wait(t).Err)
		}

		req := shortListing()
		req.Prefix = "k"
		req.After = &coord.Position{Keyspace: "t", Key: "k03"}
		req.Limit = 10
		req.ValueBytes = 1 << 10
		want, err := coord.Ask(t.Context(), node.connect(alwaysRPC()), coord.Header{}, req)
		must.Succeed(t, err)
		got, err := coord.Ask(t.Context(), client, coord.Header{}, req)
		got.At = want.At // The node's own commits go on.
		if err != nil || len(got.Items) != req.Limit || !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v and error %v, want %+v", got, err, want)
		}
	})
}

func TestPanicFailsAShortScan(t *testing.T) {
	onBothStreams(t, func(t *testing.T, start starter) {
		client := start(t, listingWith(func(context.Context) error { panic("a bug") })).connect(Options{})
		_, err := client.Ask(t.Context(), coord.Header{}, shortListing())
		wantMeaning(t, shortListing(), err, coord.ErrReplicaUnavailable)
	})
}

func TestWaitingScansDelayNoRead(t *testing.T) {
	var started atomic.Int64
	slot := make(chan struct{})
	client := startNode(t, listingWith(func(context.Context) error {
		started.Add(1)
		<-slot
		return nil
	})).connect(Options{})

	var listings sync.WaitGroup
	defer listings.Wait()
	defer close(slot)
	for range defaultMaxOperations + 1 {
		listings.Go(func() {
			if _, err := coord.Ask(t.Context(), client, coord.Header{}, shortListing()); err != nil {
				t.Error(err)
			}
		})
	}
	must.Eventually(t, "the scans have arrived", func() bool { return started.Load() >= maxShortScans })

	done := make(ended, 1)
	client.Do(readCall("k", time.Minute, done))
	must.Succeed(t, done.wait(t).Err)
	if started.Load() != maxShortScans {
		t.Errorf("%d scans are on the node, want %d", started.Load(), maxShortScans)
	}
	// Calls without a reply would make the node count as hung.
	must.Eventually(t, "no call counts as unanswered", func() bool {
		client.small.mu.Lock()
		defer client.small.mu.Unlock()
		return client.small.outstanding == 0
	})
	if messages, operations := client.opts.Messages.Count(); messages >= operations {
		t.Errorf("%d operations have needed %d messages", operations, messages)
	}
}

func TestCallerLeavesAScanThatHangs(t *testing.T) {
	onBothStreams(t, func(t *testing.T, start starter) {
		ctx, leave := context.WithCancel(t.Context())
		disk := make(chan struct{})
		client := start(t, listingWith(func(context.Context) error {
			leave()
			<-disk
			return nil
		})).connect(Options{})

		_, err := coord.Ask(ctx, client, coord.Header{}, shortListing())
		close(disk)
		if !errors.Is(err, context.Canceled) || !errors.Is(err, coord.ErrReplicaUnavailable) {
			t.Errorf("got %v, want the cancellation", err)
		}
		must.Eventually(t, "the place is free", func() bool { return len(client.scanPlaces) == 0 })
	})
}

func TestNodeDropsAScanAtItsDeadline(t *testing.T) {
	s := greet(t, startNode(t, listingWith(func(ctx context.Context) error {
		<-ctx.Done()
		return ctx.Err()
	})).address)
	req := shortListing()
	if got := scanReply(t, s, listMessage(coord.Header{}, req)); got != codes.DeadlineExceeded {
		t.Errorf("the reply has the code %v", got)
	}
}

func TestStreamCarriesNoLongScan(t *testing.T) {
	s := greet(t, startNode(t, newMemoryReplica()).address)
	req := shortListing()
	req.Limit++
	if got := scanReply(t, s, listMessage(coord.Header{}, req)); got != codes.InvalidArgument {
		t.Errorf("the reply has the code %v", got)
	}
}

// scanReply sends a scan with the shortest timeout, and returns the code of the reply.
func scanReply(t *testing.T, s storagepb.StorageService_ExchangeClient, req *storagepb.ScanRequest) codes.Code {
	op := &storagepb.Operation{Id: 1, Kind: storagepb.Kind_KIND_SCAN, TimeoutMs: 1, Scan: marshalled(req, nil)}
	must.Succeed(t, s.Send(&storagepb.ExchangeRequest{Operations: []*storagepb.Operation{op}}))
	m, err := s.Recv()
	must.Succeed(t, err)
	return codes.Code(m.Replies[0].Scan.GetCode())
}
