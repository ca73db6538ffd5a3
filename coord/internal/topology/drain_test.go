package topology

import (
	"errors"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

// withPending returns a topology with the pending migration m.
func withPending(t *testing.T, m coord.Migration, ids ...string) coord.Topology {
	founded := Founded(topologyOf(ids...), coord.NewestClusterVersion)
	return must.Value(Queue(&founded, m))(t)
}

func checkStepTo(t *coord.Topology, next coord.Topology) error {
	return CheckStep(t, &coord.TopologyStep{Next: next})
}

func TestMigrationBeginsOnlyInADrainingEpoch(t *testing.T) {
	removal := coord.Migration{ID: "m", Kind: coord.MigrationRemove, Node: "a", Force: true}
	queued := withPending(t, removal, "a", "b", "c")
	draining := Drain(&queued)
	must.Succeed(t, checkStepTo(&queued, draining))

	for name, c := range map[string]struct {
		from coord.Topology
		want error
	}{
		"draining":        {draining, nil},
		"without a drain": {queued, coord.ErrInvariant},
		"after its end":   {EndDrain(&draining), coord.ErrInvariant},
		"reissued":        {Reissued(&draining, 0), coord.ErrInvariant},
		"accepted loss":   {AcceptLoss(&queued, "m"), nil},
		"two members":     {withPending(t, removal, "a", "b"), nil},
	} {
		joint := must.Value(Begin(&c.from, "m", time.Time{}))(t)
		if err := checkStepTo(&c.from, joint); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
		if joint.PromisesFrom != joint.Epoch || joint.DrainsPromises() {
			t.Errorf("%s: the joint topology is %+v", name, joint)
		}
	}
}

func TestAnEpochDrainsFromItsBeginningToItsEnd(t *testing.T) {
	before := Founded(topologyOf("a", "b", "c"), coord.NewestClusterVersion)
	draining := Drain(&before)
	ended := NextVersion(&draining)
	ended.DrainEpoch = 0
	if err := checkStepTo(&draining, ended); !errors.Is(err, coord.ErrInvariant) {
		t.Errorf("a drain ends within its epoch: %v", err)
	}
	if !ended.ID().Conflicts(draining.ID()) {
		t.Error("topologies of one epoch do not conflict, although only one drains")
	}
}

func TestResizedPassesTheDrainingEpoch(t *testing.T) {
	resize := coord.Migration{ID: "m", Kind: coord.MigrationResize, Tenant: "t", Keyspace: "t", From: 3, To: 1}
	queued := withPending(t, resize, "a", "b", "c")
	draining := Drain(&queued)
	joint := must.Value(Begin(&draining, "m", time.Unix(1, 0)))(t)
	done, _, err := Finish(&joint, time.Unix(2, 0))
	must.Succeed(t, err)

	for asOf := queued.Epoch - 1; asOf < done.Epoch; asOf++ {
		got, ok := Resized(&done, coord.Tenant{ID: "t", Keyspace: "t", ReplicationFactor: 3, AsOf: asOf})
		if ok != (asOf >= queued.Epoch) || (ok && got.ReplicationFactor != 1) {
			t.Errorf("read at epoch %d: got factor %d, %t", asOf, got.ReplicationFactor, ok)
		}
	}
}
