package operations_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/internal/verdict"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ring"
)

const (
	degraded = verdict.Degraded
	failing  = verdict.Failing
	mib      = 1 << 20
	middle   = ring.Token(1 << 63)
)

var clusterStories = []story[*site]{
	{verdict.StartOrReplace, "one of three nodes starts again", func(s *site) {
		s.loseNode()
		s.n3.Start()
	}},
	{verdict.StartOrReplace, "one of three nodes gets a new machine", func(s *site) {
		s.loseNode()
		s.replaceMachine()
	}},
	{verdict.StartOrRemove, "one of four nodes starts with an empty disk", func(s *site) {
		s.Await(s.Add(s.NewNode()))
		s.loseNode()
		s.n3.LoseDisk()
		s.join(s.n3)
	}},
	{verdict.StartOrRemove, "one of four nodes is removed", func(s *site) {
		s.Await(s.Add(s.NewNode()))
		s.loseNode()
		s.obeys("node remove")
	}},
	{verdict.StartWithDisks, "two nodes start again", func(s *site) {
		s.n2.Crash()
		s.n3.Crash()
		s.reads(failing, "n2, n3")
		s.Heal()
	}},
	{verdict.AddNode, "a removed node is added again", func(s *site) {
		s.n3.Crash()
		s.Await(s.Remove(s.n3, coord.Removal{Force: true}))
		s.reads(degraded, "too few")
		s.n3.LoseDisk()
		s.obeys("node add", "ID HOST:PORT", "n3 n3:1")
	}},
	{verdict.AddNode, "the last node gets two more", func(s *site) {
		for _, n := range []*cluster.Node{s.n2, s.n3} {
			s.Await(s.Remove(n, coord.Removal{Force: true, AcceptLoss: true}))
		}
		for _, severity := range []verdict.Severity{failing, degraded} {
			s.reads(severity, "too few")
			id := s.NewNode().ID
			s.obeys("node add", "ID HOST:PORT", id+" "+id+":1")
		}
	}},
	{verdict.AddOrStop, "a node that is no member is stopped", func(s *site) { s.removeConfigured().Crash() }},
	{verdict.AddOrStop, "a node that is no member is added", func(s *site) {
		s.removeConfigured()
		s.obeys("node add")
	}},
	{verdict.AddZone, "two zones get a third", func(s *site) {
		s.setZones("a", "a", "b")
		s.runs("node", "zones", "-apply")
		s.reads(degraded, "Zone a holds a majority")
		s.obeys("node add", "ZONE ID HOST:PORT", "c "+s.NewNode().ID+" n4:1")
	}},
	{verdict.ApplyZones, "replicas are spread over the zones", func(s *site) {
		s.Await(s.Add(s.NewNode()))
		s.setZones("a", "a", "b", "c")
		s.reads(degraded, "Zone a holds a majority")
		s.obeys("node zones")
	}},
	{verdict.SeparateHosts, "one of three hosts has two nodes", func(s *site) {
		s.Await(s.Add(s.NewNodeBeside(s.n1)))
		s.reads(degraded, "Host n1 holds a majority")
		s.separateHosts()
	}},
	{verdict.SeparateHosts, "two hosts get a third", func(s *site) {
		s.Await(s.Add(s.NewNodeBeside(s.n1)))
		s.Await(s.Remove(s.n3, coord.Removal{}))
		s.n3.Crash()
		s.reads(degraded, "Host n1 holds a majority")
		s.Await(s.Add(s.NewNode()))
		s.separateHosts()
	}},
	{verdict.Regroup, "a node that was replaced under a new id has left two small groups", func(s *site) {
		s.Await(s.Add(s.NewNode()))
		s.Await(s.Remove(s.n1, coord.Removal{}))
		s.reads(verdict.OK, "Regrouping")
		if status := s.runs("status"); !strings.Contains(status, "coordinator node zones -plan\n") {
			s.Fatalf("the command does not end its line:\n%s", status)
		}
		plan := s.runs(s.copies("node zones -plan")...)
		if !strings.Contains(plan, "This also regroups the nodes: 1 of 3") {
			s.Fatalf("the plan hides the regrouping:\n%s", plan)
		}

		s.Node("n4").Crash() // The migration must not end before the status has been read.
		s.obeys("node zones -apply")
		if status := s.runs("status"); strings.Contains(status, "Regrouping") {
			s.Fatalf("the advice outlasts its command:\n%s", status)
		}
		s.Node("n4").Start()
		s.Until("one group is left", func() bool { return strings.Count(s.runs("node", "list"), "group-1") == 3 })
		s.awaits(func(v verdict.Verdict) bool { return len(v.Findings) == 1 })
	}},
	{verdict.CheckDirectory, "the disk of another cluster is taken out", func(s *site) {
		other := cluster.New(s.t, cluster.Config{Nodes: 4})
		other.AddCoordinator(nil)
		other.Bootstrap()
		n := s.registerAbsent()
		n.Revert(other.Node(n.ID).CopyDisk())
		s.reads(degraded, "another cluster")
		n.LoseDisk()
	}},
	{verdict.StartJoiner, "an absent node starts", func(s *site) {
		n := s.registerAbsent()
		s.reads(degraded, "n4 is to join")
		n.Start()
	}},
	{verdict.StartJoiner, "an absent node is removed", func(s *site) {
		s.registerAbsent()
		s.reads(degraded, "n4 is to join")
		s.obeys("node remove")
	}},
	{verdict.StartWithDisks, "one of two stopped nodes has lost its disk", func(s *site) {
		s.n2.Crash()
		s.n3.Crash()
		s.reads(failing, "n2, n3")
		s.n3.LoseDisk()
		s.join(s.n3)
		s.n2.Start()
	}},
	{verdict.FindOldDisk, "the volumes are mounted again", func(s *site) {
		second, third := s.unmountTwo()
		s.n3.Crash()
		s.n2.Revert(second)
		s.n3.Revert(third)
	}},
	{verdict.FindOldDisk, "one of two disks is found", func(s *site) {
		second, _ := s.unmountTwo()
		s.n2.Revert(second)
	}},
	{verdict.FindOldDisk, "the loss of two disks is accepted", func(s *site) {
		s.unmountTwo()
		s.obeys("node add")
	}},
	{verdict.RewriteKeys, "keys with one replica are written again", func(s *site) {
		s.Await(s.Resize(1))
		s.n3.LoseDisk()
		s.Await(s.Add(s.n3))
		s.reads(degraded, "Tenant t lost data")
		for key, value := range s.values {
			s.Put(key, value)
		}
		s.obeys("tenant set-rf")
	}},
	{verdict.EnableRebuild, "a rebuild goes on with another machine", func(s *site) {
		s.n3.LoseDisk()
		s.stall(s.n3)
		s.n3.Crash()
		s.reads(degraded, "n3")
		s.replaceMachine()
	}},
	{verdict.UnblockMigration, "a leaving node is given up", func(s *site) {
		s.Await(s.Add(s.NewNode()))
		s.Converge()
		time.Sleep(5 * time.Second) // The removal would wait for the cleanup after the addition.
		s.n2.Intercept(cluster.OnlyCatalog{Replica: s.n2.Store()})
		s.n3.Intercept(cluster.OnlyCatalog{Replica: s.n3.Store()})
		s.AwaitStatus(s.Remove(s.n3, coord.Removal{}), coord.MigrationInProgress)
		s.n3.Crash()
		s.awaits(func(v verdict.Verdict) bool { return s.finds(v, "-accept-data-loss n3") })
		s.obeys("node remove")
		s.n2.Restart()
	}},
	{verdict.AwaitRebuild, "an older disk is rebuilt", func(s *site) {
		old := s.n1.Snapshot()
		s.values = s.n1.Pad(40)
		s.co.Metadata.Set(cluster.Rejected)
		s.n1.Revert(old)
		s.reads(degraded, "older copy")
		s.Heal()
	}},
	{verdict.AcceptOlder, "older disks are accepted", func(s *site) {
		old := []cluster.Snapshot{s.n1.Snapshot(), s.n2.Snapshot(), s.n3.Snapshot()}
		for i, n := range s.Nodes() {
			n.Revert(old[i])
		}
		s.reads(failing, "n1 n2 n3")
		s.runs(append(s.copies("node accept-older"), "-yes")...)
	}},
	{verdict.AwaitRebuild, "damage is healed", func(s *site) {
		s.co.Metadata.Set(cluster.Rejected)
		s.n1.Damage(middle)
		s.reads(degraded, "corrupt")
		s.Heal()
	}},
	{verdict.AcceptDamage, "the same damage on two nodes is accepted", func(s *site) {
		s.n3.Crash()
		s.n1.Damage(middle)
		s.n2.Damage(middle)
		s.n3.Start()
		time.Sleep(10 * time.Second)
		s.reads(failing, "corrupt")
		s.obeys("node add")
	}},
	{verdict.EnableRebuild, "a node returns to its rebuild", func(s *site) {
		s.n3.LoseDisk()
		s.stall(s.n3)
		s.n3.Crash()
		s.reads(degraded, "n3")
		s.n3.Start()
	}},
	{verdict.AwaitMigration, "a migration ends", func(s *site) {
		s.SetDelay(50 * time.Millisecond)
		s.AwaitStatus(s.Add(s.NewNode()), coord.MigrationInProgress)
		s.reads(degraded, "n4 joins")
		s.obeys("migration list")
		s.SetDelay(0)
	}},
	{verdict.UnblockMigration, "the target of a migration returns", func(s *site) { s.loseTarget().Start() }},
	{verdict.UnblockMigration, "a migration is cancelled", func(s *site) {
		s.loseTarget()
		s.obeys("migration cancel")
	}},
	{verdict.UnblockMigration, "a paused copy gets room", func(s *site) { s.pauseCopy().LimitDisk(300*mib, 0) }},
	{verdict.UnblockMigration, "a paused copy is cancelled", func(s *site) {
		n := s.pauseCopy()
		s.obeys("migration cancel")
		n.Crash()
	}},
	{verdict.UnblockMigration, "a rebuild does without a lost source", func(s *site) {
		s.n3.LoseDisk()
		s.stall(s.n3)
		s.n2.Crash()
		s.n3.Restart()
		s.reads(failing, "with empty disks")
		s.n2.LoseDisk()
		s.obeys("node add")
		s.join(s.n2)
	}},
	{verdict.FreeDisk, "a full disk is enlarged", func(s *site) {
		s.fillDisk(0)
		s.n1.LimitDisk(mib, 0)
	}},
	{verdict.FreeDisk, "keys are deleted from a full disk", func(s *site) {
		s.fillDisk(16)
		s.runs("delete", "-prefix", "big1", "-yes")
	}},
	{verdict.FreeDisk, "a new node relieves three full disks", func(s *site) {
		s.fillDisk(16)
		s.n2.LimitDisk(-mib/2, 0)
		s.n3.LimitDisk(-mib/2, 0)
		s.reads(failing, "disk full")
		s.addNode()
	}},
	{verdict.UnblockIndex, "a stuck build goes on once its disk has room", func(s *site) {
		s.n1.LimitDisk(-mib/2, 0)
		s.Until("the disk is full", func() bool { return s.n1.Store().Stats().DiskFull })
		s.runs("index", "create", "-tenants", "*", "order/", "status")
		s.reads(degraded, "The build of an index is stuck on node n1")
		s.obeys("index list")
		s.n1.LimitDisk(mib, 0)
	}},
	{verdict.CheckIndexes, "a key that a unique index cannot compare is corrected", func(s *site) {
		s.Put("user/ada", `{"email": ["ada@example.com"]}`)
		s.command("index", "create", "-unique", "-tenants", "*", "user/", "email")
		s.reads(verdict.OK, "A unique index has not passed its check.")
		s.obeys("index list")

		const want = `"user/ada" cannot be compared, because the field "email" is an array`
		if out, _, code := s.command(s.copies("index check", "ID", cluster.Tenant)...); code == 0 ||
			!strings.Contains(out, want) {
			s.Fatalf("the check exits with %d, and says:\n%s", code, out)
		}
		s.Put("user/ada", `{"email": "ada@example.com"}`)
		s.obeys("index check", "ID", cluster.Tenant)
		s.awaits(func(v verdict.Verdict) bool { return !s.finds(v, "") })
	}},
	{verdict.GrowDisk, "a filling disk is enlarged", func(s *site) {
		s.n1.LimitDisk(mib, 0.9)
		s.reads(degraded, "n1")
		s.n1.LimitDisk(300*mib, 0.5)
	}},
	{verdict.GrowDisk, "a new node relieves a filling disk", func(s *site) {
		s.store(24)
		s.n1.LimitDisk(mib, 0.855)
		s.reads(degraded, "n1")
		s.addNode()
	}},
	{verdict.SpeedUpDisk, "a slow disk becomes fast again", func(s *site) {
		s.n1.SlowDisk(3 * time.Second)
		s.reads(degraded, "The disk of node n1 is too slow.")
		s.n1.SlowDisk(0)
	}},
	{verdict.SpeedUpDisk, "a slow disk is replaced", func(s *site) {
		s.n1.SlowDisk(time.Second)
		s.reads(degraded, "The disk of node n1 is too slow.")
		s.n1.LoseDisk()
		s.join(s.n1)
	}},
	{verdict.FreeQuota, "a quota is raised", func(s *site) {
		s.runs("tenant", "set-limits", cluster.Tenant, "-stored-bytes", "33000")
		s.reads(degraded, "Tenant t is")
		s.obeys("tenant set-limits", "NUMBER", "1000000")
	}},
	{verdict.FreeQuota, "keys make room for a rejected write", func(s *site) {
		value := strings.Repeat("v", 40_000)
		s.runs("tenant", "set-limits", cluster.Tenant, "-stored-bytes", "100000")
		s.runs("put", "first", value)
		s.command("put", "second", value)
		s.reads(degraded, "Tenant t is")
		s.runs("delete", "first")
		time.Sleep(time.Second)
		s.runs("put", "second", value)
	}},
	{verdict.RaiseQuota, "records expire", func(s *site) { s.fillWithRecords() }},
	{verdict.RaiseQuota, "records get a higher quota", func(s *site) {
		s.fillWithRecords()
		s.obeys("tenant set-limits", "NUMBER", "1000000")
		if out := s.runs("status"); !strings.HasPrefix(out, "OK") {
			s.Errorf("before the records expire: %s", out)
		}
	}},
	{verdict.CheckClock, "the clock of a node is set", func(s *site) {
		s.n1.SetSkew(-time.Hour)
		s.reads(degraded, "n1 rejects")
		s.n1.SetSkew(0)
	}},
	{verdict.CheckClock, "the clock of the coordinator is set", func(s *site) {
		s.co.SetSkew(time.Hour)
		s.reads(degraded, "this coordinator")
		s.co.SetSkew(0)
	}},
	{verdict.FinishUpgrade, "a dormant cluster wakes", func(s *site) {
		later := coord.ClusterVersions{Oldest: coord.NewestClusterVersion + 1, Newest: coord.NewestClusterVersion + 1}
		s.configure = func(o *engine.Options) { o.Supports = later }
		s.restart(func() {
			for _, n := range s.Nodes() {
				n.Supports = later
				n.Restart()
			}
		})
		s.reads(failing, "earlier release")
		s.obeys("upgrade finish")
	}},
	{verdict.CheckNetwork, "a partition ends", func(s *site) {
		s.AddCoordinator(nil)
		s.co.Route(s.n1).Set(cluster.Silent)
		s.co.Route(s.n2).Set(cluster.Silent)
		s.reads(failing, "cut off")
		s.Heal()
	}},
	{verdict.ChooseStore, "an empty store is filled", func(s *site) {
		s.RevertMetadata(s.EmptyDump())
		s.reads(degraded, "empty")
		s.obeys("recover")
	}},
	{verdict.StopTwin, "a second holder of the id stops", func(s *site) {
		s.stop()
		s.co.Shutdown()
		twin, err := s.Metadata.AcquireIdentity(s.Context(), s.co.ID)
		s.Must(err)
		s.Must(s.co.RestartInOutage())
		s.serve()
		s.reads(degraded, "Another process")
		s.Must(twin.Release())
	}},
	{verdict.ChooseStore, "the right store returns", func(s *site) {
		right := s.DumpMetadata()
		s.RevertMetadata(s.EmptyDump())
		s.reads(degraded, "empty")
		s.restart(func() { s.RevertMetadata(right) })
	}},
	{verdict.StartFirstNode, "a store without nodes is filled", func(s *site) {
		s.restart(func() { s.RevertMetadata(s.EmptyDump()) })
		s.reads(failing, "no storage nodes")
		s.obeys("recover", "HOST:PORT...", "n1:1 n2:1 n3:1")
	}},
	{verdict.Recover, "a store that was founded again is filled", func(s *site) {
		s.restart(func() { s.RevertMetadata(s.EmptyDump()) })
		for _, n := range s.Nodes() {
			_, err := s.Engine().Members.RegisterNode(s.Context(), n.Registration())
			s.Must(err)
		}
		s.reads(failing, "lost")
		s.obeys("recover")
	}},
	{verdict.ChooseRing, "one of three rings is chosen", func(s *site) {
		s.restart(func() {
			for i, n := range s.Nodes() {
				t := s.Topology()
				t.Epoch++
				t.Nodes[0].VirtualNodes += i
				encoded, err := t.Encode()
				s.Must(err)
				_, err = n.Store().Catalog(s.Context(), coord.CatalogRequest{TopologyID: t.ID(), Topology: encoded})
				s.Must(err)
			}
		})
		s.reads(failing, "contradicts")
		s.obeys("recover", "HOST:PORT", "n1:1")
	}},
	{verdict.CreateTenant, "keys get their tenant", func(s *site) {
		for _, n := range s.Nodes() {
			done := make(received)
			n.Store().Do(&coord.Call{
				Kind: coord.CallApply, Intent: coord.IntentRepair, Caller: done, Keyspace: "shop", Key: "k",
				Token:   ring.Partitioner{Tenant: "shop"}.Token("k"),
				Version: coord.Version{Head: n.Head("pad0"), Value: []byte("v")},
			})
			<-done
		}
		s.reads(degraded, "shop")
		s.obeys("tenant create")
		_, err := s.Engine().Locks.Read(s.Context(), coord.Free{}, coord.ReadRequest{Tenant: "shop", Key: "k"})
		s.Must(err)
	}},
	{verdict.RenameTenant, "the tenant * gets another id", func(s *site) {
		// Like an earlier release, the catalog does not check the id.
		spec := coord.TenantSpec{ID: "*", ReplicationFactor: 3}
		_, err := s.Engine().Cluster.Catalog().CreateTenant(s.Context(), spec, 0, func(string) error { return nil })
		s.Must(err)
		s.runs("put", "-tenant", "*", "k", "moved")
		s.reads(degraded, `"*" has a reserved id`)

		blanks := []string{"'", "", "FILE", filepath.Join(s.t.TempDir(), "backup"), "ID", "star"}
		s.obeys("backup", blanks...)
		s.obeys("restore", blanks...)
		s.runs(append(s.copies("tenant delete", blanks...), "-yes")...)
		if out := s.runs("get", "-tenant", "star", "k"); !strings.Contains(out, "moved") {
			s.Errorf("the new tenant has %q", out)
		}
	}},
	{verdict.SwitchIdempotency, "the idempotency block is corrected", func(s *site) {
		s.useOtherIdempotencyStore()
		s.restart(func() { s.configure = nil })
		s.runs("put", "-idempotency-key", "i", "k", "v")
	}},
	{verdict.SwitchIdempotency, "the idempotency store is changed", func(s *site) {
		s.useOtherIdempotencyStore()
		s.configure = func(o *engine.Options) {
			o.PreviousIdempotency = o.Idempotency
			o.PreviousPlace = "badger"
			o.Idempotency = nil
		}
		s.restart(func() {})
		s.obeys("idempotency switch")
		s.runs("put", "-idempotency-key", "i", "k", "v")
	}},
}

type received chan struct{}

func (r received) Done(*coord.Call) { close(r) }

func (s *site) loseNode() {
	s.n3.Crash()
	s.values["missed"] = "v"
	s.Put("missed", "v")
	s.reads(degraded, "down: n3")
}

// stall begins a migration to a node, which accepts no data until it restarts.
func (s *site) stall(n *cluster.Node) {
	n.Intercept(cluster.OnlyCatalog{Replica: n.Store()})
	s.AwaitStatus(s.Add(n), coord.MigrationInProgress)
}

func (s *site) loseTarget() *cluster.Node {
	n := s.NewNode()
	s.stall(n)
	n.Crash()
	s.reads(degraded, "migration cancel")
	return n
}

// pauseCopy adds a node whose disk another program fills after the migration has begun.
func (s *site) pauseCopy() *cluster.Node {
	n := s.NewNode()
	s.stall(n)
	n.LimitDisk(mib, 0)
	s.reads(degraded, "A copy is paused for lack of disk space on "+n.ID)
	n.Intercept(n.Store())
	return n
}

func (s *site) fillDisk(mebibytes int) {
	s.store(mebibytes)
	s.n1.LimitDisk(-mib/2, 0)
	s.reads(degraded, "n1 rejects writes: disk full")
}

// fillWithRecords repeats a transaction whose stored response has a large value.
func (s *site) fillWithRecords() {
	s.Put("a", strings.Repeat("v", 20_000))
	for i := range 8 {
		s.input = `{"then": [{"kind": "read", "key": "a"}, {"kind": "write", "key": "b", "text": "v"}]}`
		s.runs("transact", "-idempotency-key", fmt.Sprint(i), "-")
	}
	s.runs("tenant", "set-limits", cluster.Tenant, "-stored-bytes", "100000")
	s.reads(degraded, "idempotency records")
}

func (s *site) useOtherIdempotencyStore() {
	s.runs("put", "-idempotency-key", "i", "k", "v")
	s.configure = func(o *engine.Options) { o.Idempotency = nil }
	s.restart(func() {})
	s.reads(failing, "idempotency store")
}

// join does what a node with the flag -join does after its start.
func (s *site) join(n *cluster.Node) {
	s.Eventually(n.ID+" joins", func() error {
		_, err := s.Engine().Members.AddNode(s.Context(), n.Registration())
		return err
	})
}

func (s *site) replaceMachine() {
	n := s.SpareNode("n3", "new", cluster.EmptyDisk())
	n.Start()
	s.join(n)
}

// registerAbsent does what a storage_node block does for a fourth node that is not running.
func (s *site) registerAbsent() *cluster.Node {
	n := s.NewNode()
	n.Crash()
	_, err := s.Engine().Members.RegisterNode(s.Context(), n.Registration())
	s.Must(err)
	return n
}

// unmountTwo starts n2 and n3 on empty disks, and returns their old disks.
func (s *site) unmountTwo() (second, third cluster.Snapshot) {
	s.n2.Crash()
	s.n3.Crash()
	second = s.n2.CopyDisk()
	third = s.n3.CopyDisk()
	for _, n := range []*cluster.Node{s.n2, s.n3} {
		n.LoseDisk()
		s.join(n)
	}
	s.reads(failing, "n3 was started on an empty disk")
	return second, third
}
