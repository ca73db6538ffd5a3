//go:build ci || soak

package commands

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// keyedFlow sends puts with an idempotency key at one level, through two coordinators.
type keyedFlow struct {
	*harness.Cluster
	clients [2]pb.CoordinatorServiceClient
	level   string
	keys    int
}

func TestKeyedPutAtEachLevel(t *testing.T) {
	t.Parallel()
	for _, store := range []string{"redis", "badger"} {
		t.Run(store, func(t *testing.T) {
			f := &keyedFlow{Cluster: harness.StartCluster(t, withRecordsIn(store))}
			for i := range f.clients {
				f.clients[i] = f.Coordinators[i].Dial()
			}
			for _, f.level = range []string{"one", "quorum", "all"} {
				t.Run("a clock follows what its write has read at "+f.level, f.testClock)
				t.Run("concurrent writes are detected at "+f.level, f.testConflict)
				t.Run("the store answers a duplicate at "+f.level, f.testDuplicate)
			}
		})
	}
}

func (f *keyedFlow) newKey() string {
	f.keys++
	return fmt.Sprint("key-", f.keys)
}

// put sends the request that belongs to a coordinator and a key.
func (f *keyedFlow) put(ctx context.Context, through int, key string) (*pb.WriteKeyValueResponse, error) {
	name := fmt.Sprint("through-", through)
	return f.clients[through].WriteKeyValue(ctx, &pb.WriteKeyValueRequest{
		TenantId: "default", Key: key, Value: []byte(name), IdempotencyKey: name, Consistency: f.level,
	})
}

func countsOf(response *pb.WriteKeyValueResponse) map[string]int64 {
	counts := map[string]int64{}
	for _, entry := range response.GetVectorClock().GetEntries() {
		counts[entry.GetCoordinatorNodeId()] = entry.GetLogicalTimestamp()
	}
	return counts
}

func (f *keyedFlow) testClock(t *testing.T) {
	var key string
	harness.Eventually(t, time.Minute, func() error { // The nodes may just have been paused.
		key = f.newKey()
		return harness.Write(t, f.clients[0], key, "first", "all")
	})
	got := countsOf(must.Value(f.put(t.Context(), 1, key))(t))
	if want := map[string]int64{"coordinator-1": 1, "coordinator-2": 1}; !maps.Equal(got, want) {
		t.Errorf("the clock is %v, want %v", got, want)
	}
}

func (f *keyedFlow) testConflict(t *testing.T) {
	conflicts := func() (count float64) {
		for _, c := range f.Coordinators {
			count += harness.Metric(t, c.Process, "coordinator_conflicts_detected_total")
		}
		return count
	}
	before := conflicts()

	harness.Eventually(t, time.Minute, func() error {
		key := f.newKey()
		var responses [2]*pb.WriteKeyValueResponse
		var errs [2]error
		var both sync.WaitGroup
		for i := range responses {
			both.Go(func() { responses[i], errs[i] = f.put(t.Context(), i, key) })
		}
		both.Wait()
		must.Succeed(t, errors.Join(errs[:]...))

		if len(countsOf(responses[0]))+len(countsOf(responses[1])) > 2 {
			return errors.New("one write has read the other")
		}
		must.Value(harness.Read(t, f.clients[0], key, "all"))(t)
		if conflicts() == before {
			return errors.New("no conflict is counted")
		}
		return nil
	})
}

// A loaded machine can make a coordinator skip the store for a moment, so each try takes a new key.
func (f *keyedFlow) testDuplicate(t *testing.T) {
	harness.Eventually(t, time.Minute, func() error {
		key := f.newKey()
		first, err := f.put(t.Context(), 0, key)
		if err != nil {
			return err
		}
		if err := harness.Write(t, f.clients[1], key, "later", "all"); err != nil {
			return err
		}

		for _, node := range f.Nodes {
			node.Pause()
			defer node.Resume()
		}
		ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
		defer cancel()
		retry, err := f.put(ctx, 0, key)
		if err == nil && (!retry.GetIsDuplicate() || !maps.Equal(countsOf(retry), countsOf(first))) {
			t.Errorf("the retry returns %v after %v", retry, first)
		}
		return err
	})
}
