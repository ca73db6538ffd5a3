package storage

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/stats"

	"github.com/pairdb/coordinator/coord"
)

// polledReplica has a large page of changes in the keyspace "busy". Other keyspaces wait until their calls end.
type polledReplica struct {
	coord.Replica
	arrived, left sync.WaitGroup
}

func (r *polledReplica) Ask(ctx context.Context, h coord.Header, req coord.NodeRequest) (any, error) {
	if req, ok := req.(coord.ChangesRequest); ok {
		if req.Keyspace != "busy" {
			r.arrived.Done()
			defer r.left.Done()
			<-ctx.Done()
			return nil, coord.ErrReplicaUnavailable
		}
		var page coord.ChangesPage
		for range req.Limit {
			page.Next++
			page.Changes = append(page.Changes, coord.KeyChange{Key: strings.Repeat("k", 1024), At: page.Next})
		}
		return page, nil
	}
	return r.Replica.Ask(ctx, h, req)
}

// traffic counts a client's gRPC calls, and the bytes that they send.
type traffic struct{ calls, bytes atomic.Int64 }

func (*traffic) TagRPC(ctx context.Context, _ *stats.RPCTagInfo) context.Context   { return ctx }
func (*traffic) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context { return ctx }
func (*traffic) HandleConn(context.Context, stats.ConnStats)                       {}

func (c *traffic) HandleRPC(_ context.Context, event stats.RPCStats) {
	switch event := event.(type) {
	case *stats.Begin:
		c.calls.Add(1)
	case *stats.OutPayload:
		c.bytes.Add(int64(event.WireLength))
	}
}

func pollOf(keyspace string) coord.ChangesRequest {
	return coord.ChangesRequest{Keyspace: keyspace, After: 1, Limit: 1000, Wait: time.Minute}
}

func TestPollsOfAllTenantsShareAStream(t *testing.T) {
	const tenants = 5000
	replica := &polledReplica{Replica: newMemoryReplica()}
	replica.arrived.Add(tenants)
	replica.left.Add(tenants)
	var sent traffic
	client := startNode(t, replica).connect(Options{StatsHandler: &sent})
	ctx, cancel := context.WithCancel(t.Context())
	var callers sync.WaitGroup
	for i := range tenants {
		callers.Go(func() {
			if _, err := coord.Ask(ctx, client, coord.Header{}, pollOf(fmt.Sprint(i))); ctx.Err() == nil {
				t.Errorf("poll %d has ended early: %v", i, err)
			}
		})
	}
	replica.arrived.Wait()

	for range 10 {
		page, err := coord.Ask(ctx, client, coord.Header{}, pollOf("busy"))
		count := len(page.Changes)
		if err != nil || count > pollBatchBytes/1024 || !page.More || page.Next != uint64(count) {
			t.Errorf("the busy tenant gets %d changes up to position %d, error %v", count, page.Next, err)
		}
	}
	if sent.calls.Load() != 1 || sent.bytes.Load() > 30*tenants {
		t.Errorf("%d polls took %d calls and %d bytes", tenants, sent.calls.Load(), sent.bytes.Load())
	}
	cancel()
	callers.Wait()
	replica.left.Wait()
}

func TestPollsContinueAfterARestart(t *testing.T) {
	replica := &polledReplica{Replica: newMemoryReplica()}
	replica.arrived.Add(1)
	replica.left.Add(1)
	node := startNode(t, replica)
	client := node.connect(Options{})
	ctx := testContext(t)
	var caller sync.WaitGroup
	caller.Go(func() {
		_, err := coord.Ask(ctx, client, coord.Header{}, pollOf("quiet"))
		if !errors.Is(err, coord.ErrReplicaUnavailable) {
			t.Errorf("the waiting poll ends with error %v", err)
		}
	})
	replica.arrived.Wait()
	node.kill()
	caller.Wait()
	node.start()

	// The node may have ended the waiting poll before the client saw the connection break.
	// The next poll then still takes that connection, and fails with it.
	_, err := coord.Ask(ctx, client, coord.Header{}, pollOf("busy"))
	for errors.Is(err, coord.ErrReplicaUnavailable) && ctx.Err() == nil {
		_, err = coord.Ask(ctx, client, coord.Header{}, pollOf("busy"))
	}
	if err != nil {
		t.Error(err)
	}
}
