package engine_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ring"
)

// conflict is a key on n1, n2 and n3 for which two writes are unfinished. The first two
// nodes have promised the ballot of a conditional write, and n2 has accepted it and is
// down. A plain write with a lower ballot is on its way.
type conflict struct {
	cluster     *cluster.Cluster
	coordinator *engine.Coordinator
	key         string
	plain       coord.Version
}

// startConflict sets up a conflict. The clocks of the two nodes are ahead until they have responded.
func startConflict(t *testing.T, ahead time.Duration) *conflict {
	t.Helper()
	r := &conflict{cluster: newCluster(t, 4)}
	r.coordinator = start(r.cluster, nil)
	for i := 0; ; i++ {
		r.key = fmt.Sprint("k", i)
		put(t, r.coordinator, r.key, "first", coord.All)
		if h := held(t, r.cluster.Node("n4"), r.key); !h.Exists() {
			break
		}
	}
	r.cluster.Node("n2").SetReach(cluster.Rejected)
	first := held(t, r.cluster.Node("n1"), r.key)
	r.plain = versionAt(first.Timestamp+1, "plain")
	changed := versionAt(first.Timestamp+2+int64(ahead), "replaces only the first")
	for _, id := range []string{"n1", "n2"} {
		r.cluster.Node(id).SetSkew(ahead)
		defer r.cluster.Node(id).SetSkew(0)
		mustAsk(t, r.cluster.Node(id), coord.Call{Kind: coord.CallPrepare, Key: r.key, Version: changed})
	}
	changed.History = first.Changed(changed.Ballot(), 0)
	mustAsk(t, r.cluster.Node("n2"), coord.Call{
		Kind: coord.CallApply, Intent: coord.IntentPropose, Key: r.key, Version: changed,
	})
	return r
}

// deliver sends the plain write to the nodes that have promised nothing. They may reject it.
func (r *conflict) deliver(t *testing.T) {
	for _, id := range []string{"n3", "n4"} {
		ask(t, r.cluster.Node(id), coord.Call{
			Kind: coord.CallApply, Intent: coord.IntentPropose, Key: r.key, Version: r.plain,
		})
	}
}

// downAt is a node that is down for one token and for low-water marks, but can receive other ranges.
type downAt struct {
	coord.Replica
	token ring.Token
}

func (d downAt) Do(call *coord.Call) {
	if call.Token == d.token {
		call.Finish(coord.ErrReplicaUnavailable)
		return
	}
	d.Replica.Do(call)
}

func (d downAt) Ask(ctx context.Context, h coord.Header, req coord.NodeRequest) (any, error) {
	switch req := req.(type) {
	case coord.ScanRequest:
		if req.Span.Contains(d.token) {
			return nil, coord.ErrReplicaUnavailable
		}
	case coord.LowWaterMarksRequest:
		return nil, coord.ErrReplicaUnavailable
	}
	return d.Replica.Ask(ctx, h, req)
}

// move makes these nodes a quorum of the key.
func (r *conflict) move(t *testing.T) {
	n2 := r.cluster.Node("n2")
	n2.Intercept(downAt{n2.Store(), plainToken(cluster.Tenant, r.key)})
	n2.SetReach(cluster.Up)
	begun, err := r.coordinator.Members.RemoveNode(t.Context(), "n1", coord.Removal{})
	if err != nil {
		t.Fatal(err)
	}
	completed(t, r.coordinator, begun)
	n2.SetReach(cluster.Rejected)
	n2.Intercept(n2.Store())
}

// Once the plain write was read, the condition of the other write no longer holds.
func TestRebalance_PromisesHoldAcrossRingChanges(t *testing.T) {
	t.Parallel()
	for name, steps := range map[string][]func(*conflict, *testing.T){
		"the write arrives before the copy": {(*conflict).deliver, (*conflict).move},
		"the write arrives after the copy":  {(*conflict).move, (*conflict).deliver},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T) {
				r := startConflict(t, 0)
				for _, step := range steps {
					step(r, t)
				}
				before, err := get(t, r.coordinator, r.key, coord.Quorum)
				if err != nil {
					t.Fatal(err)
				}
				r.cluster.Node("n2").SetReach(cluster.Up)
				after, err := get(t, r.coordinator, r.key, coord.All)
				if err != nil || (before == "plain" && after != before) {
					t.Errorf("read %q, and then %q, %v", before, after, err)
				}
			})
		})
	}
}

func TestRebalance_PromisesMoveAfterClocksWereSetBack(t *testing.T) {
	run(t, func(t *testing.T) {
		r := startConflict(t, time.Hour)
		r.move(t)
		changeIf(t, r.coordinator, r.key, "acknowledged")
		r.cluster.Node("n2").SetReach(cluster.Up)
		if got, err := get(t, r.coordinator, r.key, coord.All); err != nil || got != "acknowledged" {
			t.Errorf("read %q, %v", got, err)
		}
	})
}

// A node reports its promises as low-water marks, although they hold for single keys only. It still
// needs the low-water marks of the ranges that it gets.
func TestRebalance_LowWaterMarksMoveToNodesWithHigherPromises(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 4)
		e := start(c, nil)
		collected := collectKeys(t, c, e, 40)
		ballot := versionAt(time.Now().UnixNano(), "")
		mustAsk(t, c.Node("n4"), coord.Call{Kind: coord.CallPrepare, Key: "another", Version: ballot})
		begun, err := e.Members.RemoveNode(t.Context(), "n1", coord.Removal{})
		if err != nil {
			t.Fatal(err)
		}
		completed(t, e, begun)
		wantLowWaterMarks(t, c, "after a node left", collected, "n4")
	})
}
