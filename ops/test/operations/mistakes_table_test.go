package operations_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/pairdb/coordinator/backends/sqlite"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/tier"
)

// row is a way to start the first machine, or all three.
type row struct {
	machines             int
	disk, store, address string
}

// restarts reports whether the processes replace the running ones, instead of starting beside them.
func (r row) restarts() bool { return r.disk == "own" || r.address == "own" }

// mayRebuild reports whether the other two machines see a lost or an older disk. The original of a copy that has served
// is an older disk, too.
func (r row) mayRebuild() bool {
	return r.machines == 1 && r.address == "own" && r.disk != "own" && r.disk != "foreign"
}

func TestOwnership_EveryStart(t *testing.T) {
	for _, machines := range []int{1, 3} {
		for _, disk := range []string{"own", "empty", "older", "copy", "foreign"} {
			for _, store := range []string{"own", "empty", "copy", "foreign", "refusing"} {
				for _, address := range []string{"own", "new"} {
					name := fmt.Sprintf("machines=%d,disk=%s,store=%s,address=%s", machines, disk, store, address)
					t.Run(name, func(t *testing.T) {
						if machines > 1 || (disk != "own" && store != "own") {
							tier.Long(t) // The quick tier has one machine, whose disk or store is right.
						}
						deployed(t, func(s deployment) {
							(&trial{deployment: s, row: row{machines, disk, store, address}}).run()
						})
					})
				}
			}
		}
	}
}

// trial makes the mistake of a row under load, and undoes it.
type trial struct {
	deployment
	row
	other       []cluster.Setup
	older, real [3]cluster.Snapshot
	started     []*cluster.Booted
}

func (t *trial) run() {
	var otherBefore coord.Topology
	if t.disk == "foreign" || t.store == "foreign" {
		t.other = t.anotherCluster()
		t.Until("the other cluster is founded", func() bool {
			otherBefore = t.other[0].Coordinator.Engine().Cluster.View().Topology
			return !otherBefore.Founding()
		})
	}
	t.Start(cluster.Registers(1, 12))
	for i, n := range t.Nodes()[:t.machines] {
		if t.disk == "older" {
			t.older[i] = n.Snapshot()
		}
	}
	time.Sleep(time.Second)

	t.makeMistake()
	time.Sleep(settling)
	if !t.restarts() {
		t.wantUntouched(t.Coordinators[2], t.before)
	}
	if !t.restarts() || t.machines == 1 {
		t.wantOrder(t.Coordinators[2])
	}
	if t.other != nil {
		t.wantUntouched(t.other[0].Coordinator, otherBefore)
	}

	t.undo()
	for _, co := range t.Coordinators {
		t.wantChanges(co, co.ID)
		t.wantOrder(co)
	}
	t.Verify()
	for i, n := range t.Topology().Nodes {
		was := t.before.Nodes[i]
		if n.Address() != was.Address() || (n.UUID != was.UUID && (i > 0 || !t.mayRebuild())) {
			t.Errorf("node %+v has become %+v", was, n)
		}
	}
}

func (t *trial) makeMistake() {
	nodes := t.Nodes()
	for i := range t.machines {
		if t.restarts() {
			t.stop(i)
		}
	}
	for i, n := range nodes[:t.machines] {
		t.real[i] = n.CopyDisk()
		if t.address == "new" {
			nodes[i] = t.SpareNode(n.ID, "new-"+n.ID, t.chooseDisk(i))
		} else {
			n.Mount(t.chooseDisk(i))
		}
	}
	store := t.chooseStore()
	for i, n := range nodes[:t.machines] {
		setup := cluster.Setup{Coordinator: t.Coordinators[i], Node: n, Store: store, Blocks: nodes}
		if !t.restarts() {
			setup.Coordinator = t.SpareCoordinator("new-" + setup.Coordinator.ID)
		}
		if t.store == "refusing" {
			setup.Coordinator.Metadata.Set(cluster.Rejected)
		}
		// An older node directory lies beside the current topology.json. If all three machines forgot that too, and had
		// no store, nothing would be left that knows better.
		if t.disk != "empty" && t.disk != "foreign" {
			setup.Last = t.Topology()
		}
		t.started = append(t.started, t.Boot(setup))
	}
}

func (t *trial) chooseDisk(machine int) cluster.Snapshot {
	switch t.disk {
	case "empty":
		return cluster.EmptyDisk()
	case "older":
		return t.older[machine]
	case "foreign":
		return t.other[machine].Node.CopyDisk()
	}
	return t.real[machine]
}

func (t *trial) chooseStore() *sqlite.Store {
	switch t.store {
	case "empty":
		return t.NewStore(t.EmptyDump())
	case "copy":
		return t.NewStore(t.DumpMetadata())
	case "foreign":
		return t.other[0].Store
	}
	return t.Metadata
}

func (t *trial) undo() {
	for _, b := range t.started {
		b.Kill()
	}
	if !t.restarts() {
		return
	}
	rebuilt := false
	if t.mayRebuild() {
		t.Must(t.Engine().Cluster.Catalog().Replicate(t.Context(), ""))
		rebuilt = t.Topology().Nodes[0].UUID != t.before.Nodes[0].UUID
	}
	// Copies of all three stopped disks are a move, and have the only current data.
	moved := t.disk == "own" || (t.disk == "copy" && t.machines == 3)
	for i, b := range t.started {
		if moved || rebuilt {
			t.real[i] = b.Node.CopyDisk()
		}
		t.Nodes()[i].Mount(t.real[i])
		t.started[i] = t.restart(i)
	}
	for _, b := range t.started {
		t.Eventually(b.Coordinator.ID+" joins", b.Err)
	}
}
