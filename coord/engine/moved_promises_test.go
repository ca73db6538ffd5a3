package engine_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
)

// contest is a key on storage-1, -2 and -3 for which two writes are unfinished. The first two
// nodes have promised the ballot of a conditional write, and storage-2 has accepted it and is
// down. A plain write with a lower ballot is on its way.
type contest struct {
	*cluster
	coordinator *engine.Coordinator
	key         string
	plain       coord.Version
}

// startRace begins a race. The clocks of the two nodes are ahead until they have responded.
func startRace(t *testing.T, ahead time.Duration) *contest {
	t.Helper()
	r := &contest{cluster: newCluster(t, 4)}
	r.coordinator = r.start(t, "c1", nil)
	for i := 0; ; i++ {
		r.key = fmt.Sprint("k", i)
		put(t, r.coordinator, r.key, "first", coord.All)
		if h := held(t, r.nodes["storage-4"], r.key); !h.Exists() {
			break
		}
	}
	down := errors.New("it is down")
	r.nodes["storage-2"].down.Store(&down)
	first := held(t, r.nodes["storage-1"], r.key)
	r.plain = versionAt(first.Timestamp+1, "plain")
	changed := versionAt(first.Timestamp+2+int64(ahead), "replaces only the first")
	for _, id := range []string{"storage-1", "storage-2"} {
		r.nodes[id].behind.Store(-int64(ahead))
		defer r.nodes[id].behind.Store(0)
		mustAsk(t, r.nodes[id], coord.Call{Kind: coord.CallPrepare, Key: r.key, Version: changed})
	}
	changed.History = first.Changed(changed.Ballot(), 0)
	mustAsk(t, r.nodes["storage-2"], coord.Call{Kind: coord.CallApply, Intent: coord.IntentPropose, Key: r.key, Version: changed})
	return r
}

// deliver sends the plain write to the nodes that have promised nothing. They may reject it.
func (r *contest) deliver(t *testing.T) {
	for _, id := range []string{"storage-3", "storage-4"} {
		ask(t, r.nodes[id], coord.Call{Kind: coord.CallApply, Intent: coord.IntentPropose, Key: r.key, Version: r.plain})
	}
}

// move makes these nodes a quorum of the key.
func (r *contest) move(t *testing.T) {
	begun, err := r.coordinator.RemoveNode(t.Context(), "storage-1", coord.Removal{})
	if err != nil {
		t.Fatal(err)
	}
	completed(t, r.coordinator, begun)
}

// Once the plain write was read, the condition of the other write no longer holds.
func TestPromisesHoldAcrossRingChanges(t *testing.T) {
	for name, steps := range map[string][]func(*contest, *testing.T){
		"the write arrives before the copy": {(*contest).deliver, (*contest).move},
		"the write arrives after the copy":  {(*contest).move, (*contest).deliver},
	} {
		t.Run(name, func(t *testing.T) {
			r := startRace(t, 0)
			for _, step := range steps {
				step(r, t)
			}
			before, err := get(t, r.coordinator, r.key, coord.Quorum)
			if err != nil {
				t.Fatal(err)
			}
			r.nodes["storage-2"].down.Store(nil)
			if after, err := get(t, r.coordinator, r.key, coord.All); err != nil || before == "plain" && after != before {
				t.Errorf("read %q, and then %q, %v", before, after, err)
			}
		})
	}
}

func TestPromisesMoveAfterClocksWereSetBack(t *testing.T) {
	r := startRace(t, time.Hour)
	r.move(t)
	changeIf(t, r.coordinator, r.key, "acknowledged")
	r.nodes["storage-2"].down.Store(nil)
	if got, err := get(t, r.coordinator, r.key, coord.All); err != nil || got != "acknowledged" {
		t.Errorf("read %q, %v", got, err)
	}
}

// A node reports its promises as low-water marks, although they hold for single keys only. It still
// needs the low-water marks of the ranges that it gets.
func TestFloorsMoveToNodesWithGreaterPromises(t *testing.T) {
	cluster := newCluster(t, 4)
	c := cluster.start(t, "c1", nil)
	collected := cluster.forget(t, c, 40)
	ballot := versionAt(time.Now().UnixNano(), "")
	mustAsk(t, cluster.nodes["storage-4"], coord.Call{Kind: coord.CallPrepare, Key: "another", Version: ballot})
	begun, err := c.RemoveNode(t.Context(), "storage-1", coord.Removal{})
	if err != nil {
		t.Fatal(err)
	}
	completed(t, c, begun)
	cluster.wantFloors(t, "after a node left", collected, "storage-4")
}
