package cluster_test

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/coord/keyname"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ring"
)

func TestBackup_IncrementalBackupAndRestore(t *testing.T) {
	scenario{cluster.Config{Latency: time.Millisecond}, func(c *cluster.Cluster) {
		ctx := c.Context()
		e := c.Engine()
		keys := c.Fill("k", 50, "v")
		c.Converge()
		full := takeBackup(c, nil)
		expect(c, "versions in the full backup", full.Exported, 50)

		c.Put("k0", "")
		c.Converge()
		second := takeBackup(c, full)
		expect(c, "versions in the second backup", second.Exported, 1)
		c.Node("n3").Crash()
		c.Put("k1", "changed")
		third := takeBackup(c, second)
		expect(c, "versions in a backup without n3", third.Exported, 1)

		c.Heal()
		c.Await(c.Add(c.NewNode()))
		expect(c, "a backup after a migration is incremental", takeBackup(c, third).Incremental, false)

		c.Must(e.Tenants.DeleteTenant(ctx, cluster.Tenant))
		_, err := e.Tenants.CreateTenant(ctx, coord.TenantSpec{ID: cluster.Tenant, ReplicationFactor: 3})
		c.Must(err)
		c.Put("k2", "newer")
		result, err := third.Restore(ctx, e, cluster.Tenant)
		c.Must(err)
		expect(c, "keys that the restore found newer", result.Newer, 1)
		expect(c, "deleted key", c.Get("k0"), "")
		expect(c, "changed key", c.Get("k1"), "changed")
		expect(c, "newer key", c.Get("k2"), "newer")
		expectValues(c, keys[3:], "v")
	}}.run(t)
}

func beginBackup(c *cluster.Cluster, previous *cluster.Backup) *cluster.Backup {
	b, err := cluster.BeginBackup(c.Context(), c.Engine(), previous)
	c.Must(err)
	return b
}

func takeBackup(c *cluster.Cluster, previous *cluster.Backup) *cluster.Backup {
	b := beginBackup(c, previous)
	c.Must(b.Finish(c.Context(), c.Engine()))
	return b
}

func replicasOf(c *cluster.Cluster, key string) (nodes []*cluster.Node) {
	for _, r := range explain(c, key).Replicas {
		nodes = append(nodes, c.Node(r.Node.ID))
	}
	return nodes
}

// giveVersion gives some replicas a value of a key of Tenant, with a timestamp.
func giveVersion(c *cluster.Cluster, key, value string, timestamp int64, nodes ...*cluster.Node) {
	v := coord.Version{
		Head:  coord.Head{Timestamp: timestamp, Writer: coord.Writer{ID: "elsewhere", Incarnation: 1}},
		Value: []byte(value),
	}
	for _, n := range nodes {
		callDirectly(c, n, coord.CallApply, coord.Position{
			Token: c.Token(key), Keyspace: cluster.Tenant, Key: key,
		}, v)
	}
}

// holdDelay says how a coordinator's first Hold to a node is delayed. The limit of a hold is 50 ms.
type holdDelay struct {
	by time.Duration
	// givenUp makes the call fail at its deadline. The request still arrives, just before the release.
	givenUp bool
}

var (
	slowHold   = holdDelay{by: 20 * time.Millisecond}
	lateHold   = holdDelay{by: 20 * time.Millisecond, givenUp: true}
	pausedHold = holdDelay{by: 80 * time.Millisecond} // The coordinator is paused, and the other nodes go on.
)

type delayedHold struct {
	coord.Replica
	holdDelay
	delayed bool
	pending *coord.HoldRequest
}

func (d *delayedHold) Ask(ctx context.Context, h coord.Header, req coord.NodeRequest) (any, error) {
	switch req := req.(type) {
	case coord.HoldRequest:
		if d.delayed {
			return d.Replica.Ask(ctx, h, req)
		}
		d.delayed = true
		if d.givenUp {
			<-ctx.Done()
			d.pending = &req
			return nil, coord.ErrReplicaUnavailable
		}
		time.Sleep(d.by)
		return d.Replica.Ask(context.WithoutCancel(ctx), h, req)
	case coord.ReleaseRequest:
		if req := d.pending; req != nil {
			d.pending = nil
			time.Sleep(d.by)
			if _, err := d.Replica.Ask(ctx, h, *req); err != nil {
				return nil, err
			}
		}
	}
	return d.Replica.Ask(ctx, h, req)
}

// delayHold delays the first hold of n2.
func delayHold(delay holdDelay) func(*engine.Options) {
	return func(o *engine.Options) {
		connect := o.Connect
		o.Connect = func(n coord.StorageNode) (coord.Replica, error) {
			r, err := connect(n)
			if n.ID == "n2" {
				r = &delayedHold{Replica: r, holdDelay: delay}
			}
			return r, err
		}
	}
}

// backupKeepsOrder writes a number to a key on n1, and then to a key on n2, whose snapshot is taken later.
func backupKeepsOrder(delay holdDelay) scenario {
	return scenario{
		cluster.Config{Nodes: 2, ReplicationFactor: 1, Latency: time.Millisecond, Options: delayHold(delay)},
		func(c *cluster.Cluster) {
			on := map[string]string{}
			round := 0
			for _, key := range c.Fill("k", 20, "0") {
				on[replicasOf(c, key)[0].ID] = key
			}
			c.Client(time.Millisecond, func() {
				round++
				c.Put(on["n1"], strconv.Itoa(round))
				c.Put(on["n2"], strconv.Itoa(round))
			})
			time.Sleep(20 * time.Millisecond)
			values := takeBackup(c, nil).Values()
			first, _ := strconv.Atoi(values[on["n1"]])
			second, _ := strconv.Atoi(values[on["n2"]])
			if first == 0 || (first != second && first != second+1) {
				c.Errorf("the backup has round %d of the first key, and round %d of the second", first, second)
			}
		},
	}
}

func TestBackup_KeepsTheOrderOfWrites(t *testing.T) {
	for name, delay := range map[string]holdDelay{"slow": slowHold, "late": lateHold, "paused": pausedHold} {
		t.Run(name, backupKeepsOrder(delay).run)
	}
}

func TestBackup_SilentNodeDoesNotLengthenTheHold(t *testing.T) {
	scenario{cluster.Config{Latency: time.Millisecond}, func(c *cluster.Cluster) {
		c.Put("k", "v")
		c.Node("n3").SetReach(cluster.Silent)
		expect(c, "value", takeBackup(c, nil).Values()["k"], "v")
		expect(c, "snapshots of n1", c.Node("n1").Store().Stats().Snapshots,
			coord.SnapshotStats{Taken: 1, Paused: 2 * time.Millisecond})
	}}.run(t)
}

var backupCoversTheRing = scenario{cluster.Config{Nodes: 5, Options: withoutHealing}, func(c *cluster.Cluster) {
	holders := replicasOf(c, "k")[:2]
	giveVersion(c, "k", "v", time.Now().UnixNano(), holders...)
	holders[0].Crash()
	expect(c, "value without one replica", takeBackup(c, nil).Values()["k"], "v")
	holders[1].Crash()
	_, err := cluster.TakeBackup(c.Context(), c.Engine(), nil)
	expectError(c, "backup without two replicas", err, coord.ErrNoQuorum)
}}

func TestBackup_CoversTheRing(t *testing.T) { backupCoversTheRing.run(t) }

func TestBackup_PassesATenantWithoutReplicas(t *testing.T) {
	scenario{cluster.Config{Latency: time.Millisecond}, func(c *cluster.Cluster) {
		_, err := c.Engine().Tenants.CreateTenant(c.Context(), coord.TenantSpec{ID: "single", ReplicationFactor: 1})
		c.Must(err)
		c.Put("k", "v")
		c.Node("n1").Crash()
		b := beginBackup(c, nil)
		err = c.Engine().Backups.Export(c.Context(), coord.ExportRequest{Tenant: "single", Snapshot: b.Snapshot},
			func(coord.ExportPage) error { return nil })
		expectError(c, "export of the tenant with one replica", err, coord.ErrNotInSnapshot)
		c.Must(b.Finish(c.Context(), c.Engine()))
		expect(c, "value of the other tenant", b.Values()["k"], "v")
		expect(c, "the next backup is incremental", takeBackup(c, b).Incremental, true)
	}}.run(t)
}

// A node that is left out would stay out of the whole chain.
func TestBackup_NodeThatWasSlowOnceIsInTheBackup(t *testing.T) {
	scenario{cluster.Config{Latency: time.Millisecond, Options: delayHold(lateHold)}, func(c *cluster.Cluster) {
		expect(c, "nodes in the snapshot", len(takeBackup(c, nil).Snapshot.Nodes), 3)
	}}.run(t)
}

var backupUsesItsRing = scenario{
	cluster.Config{Latency: time.Millisecond, Options: func(o *engine.Options) { o.CleanupDelay = 1000 * time.Hour }},
	func(c *cluster.Cluster) {
		c.Fill("k", 20, "v")
		c.Converge()
		b := beginBackup(c, nil)
		n4 := c.NewNode()
		c.Await(c.Add(n4))
		c.Await(c.Add(c.NewNode()))
		c.Fill("k", 20, "")
		c.Must(b.Finish(c.Context(), c.Engine()))
		expect(c, "keys from before the nodes joined", len(b.Values()), 20)
		c.Until("the tombstones are collected", func() bool { return total(c, keysCollected) >= 20 })
		expect(c, "deleted keys that former owners bring back", len(takeBackup(c, nil).Values()), 0)

		b = beginBackup(c, nil)
		c.Await(c.Resize(2))
		expectError(c, "export with another replication factor", b.Finish(c.Context(), c.Engine()),
			coord.ErrSnapshotLost)
	},
}

func TestBackup_UsesTheRingOfItsMoment(t *testing.T) { backupUsesItsRing.run(t) }

var chainFindsLateVersions = scenario{
	cluster.Config{Latency: time.Millisecond, Options: withoutHealing}, func(c *cluster.Cluster) {
		n1 := c.Node("n1")
		n2 := c.Node("n2")
		n3 := c.Node("n3")
		now := time.Now().UnixNano()
		giveVersion(c, "k", "new", now, n1, n2)
		b := takeBackup(c, nil)
		giveVersion(c, "k", "old", now-1, n3)
		b = takeBackup(c, b)
		expect(c, "after a change of a stale replica", fmt.Sprint(b.Incremental, b.Values()), "true map[k:new]")

		giveVersion(c, "k", "late", now+1, n1)
		b = beginBackup(c, b)
		n1.Intercept(cluster.OnlyCatalog{Replica: n1.Store()})
		c.Must(b.Finish(c.Context(), c.Engine()))
		expect(c, "without the only replica of a version", b.Values()["k"], "new")
		n1.Intercept(n1.Store())
		giveVersion(c, "k", "late", now+1, n2)
		n2.Crash()
		expect(c, "after that version has reached a majority", takeBackup(c, b).Values()["k"], "late")
	},
}

func TestBackup_ChainFindsLateVersions(t *testing.T) { chainFindsLateVersions.run(t) }

var restartsEndSnapshots = scenario{cluster.Config{Latency: time.Millisecond}, func(c *cluster.Cluster) {
	c.Fill("k", 10, "v")
	first := beginBackup(c, nil)
	second := beginBackup(c, nil)
	c.Node("n1").Restart()
	c.Must(first.Finish(c.Context(), c.Engine()))
	expect(c, "keys after one restart", len(first.Values()), 10)
	c.Node("n2").Restart()
	expectError(c, "export after two restarts", second.Finish(c.Context(), c.Engine()), coord.ErrSnapshotLost)
}}

func TestNode_RestartsEndSnapshots(t *testing.T) { restartsEndSnapshots.run(t) }

var healingEndsSnapshots = scenario{
	cluster.Config{Latency: time.Millisecond, Options: withoutHealing}, func(c *cluster.Cluster) {
		n1 := c.Node("n1")
		n3 := c.Node("n3")
		n1.Pad(40)
		n3.SetReach(cluster.Rejected) // The healing waits for this node.
		n1.Damage(middle)
		b := beginBackup(c, nil)
		n3.SetReach(cluster.Up)
		c.AwaitHealthy()
		expectError(c, "export from a node that has dropped a range", b.Finish(c.Context(), c.Engine()),
			coord.ErrSnapshotLost)
	},
}

func TestNode_HealingEndsSnapshots(t *testing.T) { healingEndsSnapshots.run(t) }

var chainEndsWhenAllGoesBack = scenario{
	cluster.Config{Latency: time.Millisecond, Coordinators: 1}, func(c *cluster.Cluster) {
		c.Put("kept", "v")
		full := takeBackup(c, nil)
		dump := c.DumpMetadata()
		disks := map[*cluster.Node]cluster.Snapshot{}
		for _, n := range c.Nodes() {
			disks[n] = n.CopyDisk()
		}
		c.Put("lost", "v")
		second := takeBackup(c, full)
		c.Coordinators[0].Crash()
		c.RevertMetadata(dump)
		for n, disk := range disks {
			n.Revert(disk)
		}
		c.Heal()
		b := takeBackup(c, second)
		expect(c, "values", fmt.Sprint(b.Values()), "map[kept:v]")
		expect(c, "the reason is given: "+b.Full, strings.Contains(b.Full, "not from the past"), true)
		expect(c, "a backup from before the copy is continued", takeBackup(c, full).Incremental, true)
	},
}

func TestBackup_ChainEndsWhenAllGoesBack(t *testing.T) { chainEndsWhenAllGoesBack.run(t) }

var chainEndsWithItsTombstones = scenario{
	cluster.Config{Latency: time.Millisecond, Coordinators: 1}, func(c *cluster.Cluster) {
		giveVersion(c, "k", "undecided", time.Now().UnixNano(), c.Node("n1"))
		full := takeBackup(c, nil)
		expect(c, "the version is undecided", full.Undecided["k"], true)
		c.Put("k", "")
		awaitEmpty(c, c.Nodes()...)
		c.Coordinators[0].Shutdown()
		for _, n := range c.Nodes() {
			n.Restart()
		}
		c.AddCoordinator(func(o *engine.Options) { o.TombstoneGrace = 24 * time.Hour })
		b := takeBackup(c, full)
		expect(c, "keys after tombstone_grace was raised", len(b.Values()), 0)
		expect(c, "the reason is given: "+b.Full, strings.Contains(b.Full, "has forgotten keys"), true)

		// The tenant is empty, and the low-water mark of the key's range is above the undecided version.
		_, err := full.Restore(c.Context(), c.Engine(), cluster.Tenant)
		c.Must(err)
		expect(c, "restored value", c.Get("k"), "undecided")
	},
}

func TestBackup_ChainEndsWithItsTombstones(t *testing.T) { chainEndsWithItsTombstones.run(t) }

func TestBackup_ChainEndsWithAPlaceholderThatOneNodeHasPinned(t *testing.T) {
	scenario{cluster.Config{Latency: time.Millisecond, Coordinators: 1}, func(c *cluster.Cluster) {
		giveVersion(c, "k", "undecided", time.Now().UnixNano(), c.Node("n1"))
		full := takeBackup(c, nil)

		key := coord.Position{Token: plainToken(cluster.Tenant, "k"), Keyspace: cluster.Tenant, Key: "k"}
		placeholder := coord.Head{
			Timestamp: time.Now().UnixNano(), Writer: coord.Writer{ID: "elsewhere", Incarnation: 1},
			Tombstone: true, History: new(coord.Head).Repeated(),
		}
		for _, n := range c.Nodes() {
			callDirectly(c, n, coord.CallApply, key, coord.Version{Head: placeholder})
		}
		awaitEmpty(c, c.Nodes()...)

		c.Coordinators[0].Shutdown()
		c.AddCoordinator(func(o *engine.Options) { o.TombstoneGrace = 24 * time.Hour })
		expect(c, "keys after tombstone_grace was raised", len(takeBackup(c, full).Values()), 0)
	}}.run(t)
}

// salvage exports without a quorum. It returns the live values, and the nodes that were missing.
func salvage(c *cluster.Cluster) (values map[string]string, missing string, err error) {
	values = map[string]string{}
	err = c.Engine().Backups.Export(c.Context(), coord.ExportRequest{Tenant: cluster.Tenant, AcceptLoss: true},
		func(page coord.ExportPage) error {
			for _, k := range page.Versions {
				if !k.Version.Tombstone {
					values[k.Key] = string(k.Version.Value)
				}
			}
			missing = strings.Join(page.Missing, " ")
			return nil
		})
	return values, missing, err
}

func TestBackup_SalvageReadsTheLastDisk(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		keys := c.Fill("k", 12, strings.Repeat("v", 200<<10)) // several pages
		c.Put(keys[0], "")
		c.Converge()
		n1 := c.Node("n1")
		n2 := c.Node("n2")
		n3 := c.Node("n3")
		check := func(when, wantMissing string) {
			began := c.Now()
			values, missing, err := salvage(c)
			c.Must(err)
			expect(c, "keys "+when, len(values), len(keys)-1)
			expect(c, "size of a value "+when, len(values[keys[1]]), 200<<10)
			expect(c, "missing nodes "+when, missing, wantMissing)
			expect(c, "only one page waits "+when, c.Now()-began < 7*time.Second, true)
		}
		n1.Crash()
		n2.SetReach(cluster.Silent)
		check("without two nodes", "n1 n2")

		n2.SetReach(cluster.Up)
		n2.Intercept(cluster.OnlyCatalog{Replica: n2.Store()})
		n1.LoseDisk()
		c.AwaitStatus(c.Add(n1), coord.MigrationInProgress)
		n2.LoseDisk()
		_, err := cluster.TakeBackup(c.Context(), c.Engine(), nil)
		expectError(c, "backup from quorums", err, coord.ErrNoQuorum)
		check("while a rebuild waits", "n2")

		n3.Crash()
		_, _, err = salvage(c)
		expectError(c, "export from an empty disk", err, coord.ErrNoQuorum)
	}}.run(t)
}

func TestBackup_SalvageTakesTheHighestVersionAndWritesNothing(t *testing.T) {
	scenario{cluster.Config{Options: withoutHealing}, func(c *cluster.Cluster) {
		c.Fill("k", 10, "old")
		n1 := c.Node("n1")
		keys := missWrites(c, n1, 10, "new")
		before := n1.Head(keys[0])
		n1.SetReach(cluster.Up)
		c.Node("n3").Crash()
		values, missing, err := salvage(c)
		c.Must(err)
		expect(c, "missing nodes", missing, "n3")
		for _, key := range keys {
			expect(c, key, values[key], "new")
		}
		expect(c, "timestamp on the stale replica", n1.Head(keys[0]).Timestamp, before.Timestamp)
	}}.run(t)
}

// unreadable is a node that can neither list one key nor read the value of another.
type unreadable struct {
	coord.Replica
	listed, read string
}

func (u unreadable) Ask(ctx context.Context, h coord.Header, req coord.NodeRequest) (any, error) {
	resp, err := u.Replica.Ask(ctx, h, req)
	page, _ := resp.(coord.ScanPage)
	if slices.ContainsFunc(page.Items, func(item coord.ScanItem) bool { return item.Position.Key == u.listed }) {
		return nil, coord.ErrCorrupt
	}
	return resp, err
}

func (u unreadable) Do(call *coord.Call) {
	if call.Key == u.read {
		call.Finish(coord.ErrCorrupt)
		return
	}
	u.Replica.Do(call)
}

func TestBackup_SalvagePassesDamagedBlocks(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		keys := c.Fill("k", 40, "v")
		n3 := c.Node("n3")
		c.Converge()
		c.Node("n1").Crash()
		c.Node("n2").Crash()
		n3.Intercept(unreadable{n3.Store(), keys[0], keys[1]})
		values, missing, err := salvage(c)
		c.Must(err)
		expect(c, "missing nodes", missing, "n1 n2 n3")
		for _, key := range keys {
			near := (plainToken(cluster.Tenant, key)^plainToken(cluster.Tenant, keys[0]))>>52 == 0
			expect(c, key+" is exported", values[key] == "v", !near && key != keys[1])
		}
	}}.run(t)
}

var salvageIgnoresFormerOwners = scenario{
	cluster.Config{Options: func(o *engine.Options) { o.CleanupDelay = 1000 * time.Hour }}, func(c *cluster.Cluster) {
		keys := c.Fill("k", 30, "v")
		c.Converge()
		c.Await(c.Add(c.NewNode()))
		for _, key := range keys {
			c.Put(key, "")
		}
		time.Sleep(time.Second) // until the third replicas have the deletions
		former := slices.IndexFunc(c.Nodes(), func(n *cluster.Node) bool {
			return slices.ContainsFunc(n.Contents(), func(item coord.ScanItem) bool { return !item.Head.Tombstone })
		})
		if former < 0 {
			c.Fatalf("no node has kept a value")
		}
		for i, n := range c.Nodes() {
			if i != former {
				n.Crash()
			}
		}
		values, _, err := salvage(c)
		c.Must(err)
		expect(c, "deleted keys that are back", len(values), 0)
	},
}

func TestBackup_SalvageIgnoresFormerOwners(t *testing.T) { salvageIgnoresFormerOwners.run(t) }

func TestBackup_ExportIsOfOneCluster(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		start, err := c.Engine().Backups.BeginBackup(c.Context(), coord.BackupRequest{})
		c.Must(err)
		expect(c, "the cluster is named", start.Cluster != "", true)
		export := func(req coord.ExportRequest) error {
			req.Tenant = cluster.Tenant
			return c.Engine().Backups.Export(c.Context(), req, func(coord.ExportPage) error { return nil })
		}
		c.Must(export(coord.ExportRequest{Cluster: start.Cluster}))
		expectError(c, "export of another cluster", export(coord.ExportRequest{Cluster: "other"}),
			coord.ErrInvalidRequest)
		expectError(c, "incremental export without a quorum",
			export(coord.ExportRequest{Since: new(coord.BackupMark), AcceptLoss: true}), coord.ErrInvalidRequest)
	}}.run(t)
}

func TestBackup_AllCoordinatorsKnowTheLastBackup(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		e := c.Engine()
		id := c.Topology().Cluster
		other := c.AddCoordinator(nil).Engine()
		expectError(c, "backup of another cluster",
			e.Backups.Record(c.Context(), "other", 0, 0), coord.ErrInvalidRequest)
		expect(c, "last backup", e.Counters().LastBackup, 0)
		began := time.Now().Add(-time.Hour).Unix()
		c.Must(e.Backups.Record(c.Context(), id, time.Hour, 0))
		last := e.Counters().LastBackup
		expect(c, "it is dated by its beginning", last >= began-2 && last <= began+2, true)
		c.Until("the other coordinator knows it", func() bool { return other.Counters().LastBackup == last })
		c.Must(other.Backups.Record(c.Context(), id, 2*time.Hour, 0))
		expect(c, "last backup after a slower one", other.Counters().LastBackup, last)

		c.Coordinators[0].Metadata.Set(cluster.Silent)
		c.Must(e.Backups.Record(c.Context(), id, 0, 0))
		expect(c, "a backup without the store counts", e.Counters().LastBackup > last, true)
		c.Coordinators[0].Metadata.Set(cluster.Up)
		c.Until("the other coordinator knows that too", func() bool { return other.Counters().LastBackup > last })
	}}.run(t)
}

// The engine never looks into a value, so any bytes serve as a collection.
func TestBackup_TypesAndDatabasesSurvive(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		ctx := c.Context()
		e := c.Engine()
		n3 := c.Node("n3")
		hinted := keyname.Stored(0, "\xff")
		repaired := keyname.Stored(15, strings.Repeat("\xff", coord.MaxKeyBytes))
		joint := keyname.Stored(1, "k")
		want := map[string]coord.ValueType{
			hinted: coord.TypeHash, repaired: coord.TypeList, joint: coord.TypeHash, "replaced": coord.TypeString,
		}
		check := func(when string) {
			c.Converge()
			for _, n := range c.Nodes() {
				found := map[string]coord.ValueType{}
				for _, item := range n.Contents() {
					if !coord.IsInternalKey(item.Position.Key) {
						found[item.Position.Key] = item.Head.Type
					}
				}
				expect(c, "the types on "+n.ID+" are right "+when, maps.Equal(found, want), true)
			}
		}
		n3.Crash()
		for key, kind := range map[string]coord.ValueType{
			hinted: coord.TypeHash, repaired: coord.TypeList, "replaced": coord.TypeSet,
		} {
			_, err := e.Writes.Update(ctx, coord.Free{}, coord.UpdateRequest{
				Tenant: cluster.Tenant, Key: key, Update: func(coord.State, time.Time) (coord.Mutation, any) {
					return coord.Mutation{Kind: coord.MutationSet, Value: []byte("members"), Type: kind}, nil
				},
			})
			c.Must(err)
		}
		c.Put("replaced", "v")
		_, err := e.Transactions.Transact(ctx, coord.Free{}, coord.TransactionRequest{
			Tenant: cluster.Tenant, Writes: []string{hinted, joint}, // the first is only locked
			Run: func(view coord.ReadView) (map[string]coord.Mutation, any, error) {
				found, _ := view.Get(hinted)
				return map[string]coord.Mutation{
					joint: {Kind: coord.MutationSet, Value: found.Value, Type: found.Type},
				}, nil, nil
			},
		})
		c.Must(err)
		c.Heal()
		c.AwaitUnlocked()
		check("after hints and repair")

		n3.LoseDisk()
		c.Await(c.Add(n3))
		c.Refresh()
		check("after a rebuild")

		for db, keys := range map[int]int{0: 2, 1: 1, 2: 0, coord.AllDatabases: 4} {
			page, err := e.Keys(ctx, coord.Free{}, coord.KeysRequest{Tenant: cluster.Tenant, Database: db, Limit: 10})
			c.Must(err)
			expect(c, "listed keys", len(page.Keys), keys)
			for i, key := range page.Keys {
				expect(c, "listed type", page.Types[i], want[key])
			}
		}

		backup, err := cluster.TakeBackup(ctx, e, nil)
		c.Must(err)
		_, err = e.Tenants.CreateTenant(ctx, coord.TenantSpec{ID: "copy", ReplicationFactor: 3})
		c.Must(err)
		_, err = backup.Restore(ctx, e, "copy")
		c.Must(err)
		for key, kind := range want {
			found, err := e.Locks.Read(ctx, coord.Free{}, coord.ReadRequest{Tenant: "copy", Key: key})
			c.Must(err)
			expect(c, "restored type", found.Type, kind)
		}
	}}.runOnBothPaths(t)
}

// plainToken returns the token of a key whose tenant has no partitions.
func plainToken(tenant, key string) ring.Token { return ring.Partitioner{Tenant: tenant}.Token(key) }
