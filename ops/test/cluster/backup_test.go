package cluster_test

import (
	"context"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/coord/keyname"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ring"
)

func TestIncrementalBackupAndRestore(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		ctx, e := c.Context(), c.Engine()
		take := func(previous *cluster.Backup) *cluster.Backup {
			b, err := cluster.TakeBackup(ctx, e, previous)
			c.Must(err)
			return b
		}
		keys := c.Fill("k", 50, "v")
		c.Converge()
		full := take(nil)
		expect(c, "versions in the full backup", full.Exported, 50)

		c.Put("k0", "")
		c.Converge()
		second := take(full)
		expect(c, "versions in the second backup", second.Exported, 1)
		c.Node("n3").Crash()
		c.Put("k1", "changed")
		third := take(second)
		expect(c, "versions in a backup without n3", third.Exported, 1)

		c.Heal()
		c.Await(c.Add(c.NewNode()))
		expect(c, "a backup after a migration is incremental", take(third).Incremental, false)

		c.Must(e.Tenants.DeleteTenant(ctx, cluster.Tenant))
		_, err := e.Tenants.CreateTenant(ctx, cluster.Tenant, 3)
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

// salvage exports without a quorum. It returns the live values, and the nodes that were missing.
func salvage(c *cluster.Cluster) (values map[string]string, missing string, err error) {
	values = map[string]string{}
	err = c.Engine().Backups.Export(c.Context(), coord.ExportRequest{Tenant: cluster.Tenant, AcceptLoss: true}, func(page coord.ExportPage) error {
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

func TestSalvageReadsTheLastDisk(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		keys := c.Fill("k", 12, strings.Repeat("v", 200<<10)) // several pages
		c.Put(keys[0], "")
		c.Converge()
		n1, n2, n3 := c.Node("n1"), c.Node("n2"), c.Node("n3")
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

func TestSalvageTakesTheHighestVersionAndWritesNothing(t *testing.T) {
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

func (u unreadable) Scan(ctx context.Context, req coord.ScanRequest) (coord.ScanPage, error) {
	page, err := u.Replica.Scan(ctx, req)
	if slices.ContainsFunc(page.Items, func(item coord.ScanItem) bool { return item.Position.Key == u.listed }) {
		return coord.ScanPage{}, coord.ErrCorrupt
	}
	return page, err
}

func (u unreadable) Do(call *coord.Call) {
	if call.Key == u.read {
		call.Finish(coord.ErrCorrupt)
		return
	}
	u.Replica.Do(call)
}

func TestSalvagePassesDamagedBlocks(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		keys, n3 := c.Fill("k", 40, "v"), c.Node("n3")
		c.Converge()
		c.Node("n1").Crash()
		c.Node("n2").Crash()
		n3.Intercept(unreadable{n3.Store(), keys[0], keys[1]})
		values, missing, err := salvage(c)
		c.Must(err)
		expect(c, "missing nodes", missing, "n1 n2 n3")
		for _, key := range keys {
			near := (ring.KeyToken(cluster.Tenant, key)^ring.KeyToken(cluster.Tenant, keys[0]))>>52 == 0
			expect(c, key+" is exported", values[key] == "v", !near && key != keys[1])
		}
	}}.run(t)
}

var salvageIgnoresFormerOwners = scenario{cluster.Config{Options: func(o *engine.Options) { o.CleanupDelay = 1000 * time.Hour }}, func(c *cluster.Cluster) {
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
}}

func TestSalvageIgnoresFormerOwners(t *testing.T) { salvageIgnoresFormerOwners.run(t) }

func TestExportIsOfOneCluster(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		start, err := c.Engine().Backups.BeginBackup(c.Context(), coord.BackupRequest{})
		c.Must(err)
		expect(c, "the cluster is named", start.Cluster != "", true)
		export := func(req coord.ExportRequest) error {
			req.Tenant = cluster.Tenant
			return c.Engine().Backups.Export(c.Context(), req, func(coord.ExportPage) error { return nil })
		}
		c.Must(export(coord.ExportRequest{Cluster: start.Cluster}))
		expectError(c, "export of another cluster", export(coord.ExportRequest{Cluster: "other"}), coord.ErrInvalidRequest)
		expectError(c, "incremental export without a quorum", export(coord.ExportRequest{Since: new(coord.BackupMark), AcceptLoss: true}), coord.ErrInvalidRequest)
	}}.run(t)
}

func TestAllCoordinatorsKnowTheLastBackup(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		e, id := c.Engine(), c.Topology().Cluster
		other := c.AddCoordinator(nil).Engine()
		expectError(c, "backup of another cluster", e.Backups.Record(c.Context(), "other", 0), coord.ErrInvalidRequest)
		expect(c, "last backup", e.Counters().LastBackup, 0)
		began := time.Now().Add(-time.Hour).Unix()
		c.Must(e.Backups.Record(c.Context(), id, time.Hour))
		last := e.Counters().LastBackup
		expect(c, "it is dated by its beginning", last >= began-2 && last <= began+2, true)
		c.Until("the other coordinator knows it", func() bool { return other.Counters().LastBackup == last })
		c.Must(other.Backups.Record(c.Context(), id, 2*time.Hour))
		expect(c, "last backup after a slower one", other.Counters().LastBackup, last)
	}}.run(t)
}

// The engine never looks into a value, so any bytes serve as a collection.
func TestTypesAndDatabasesSurvive(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		ctx, e, n3 := c.Context(), c.Engine(), c.Node("n3")
		hinted, repaired, joint := keyname.Stored(0, "\xff"), keyname.Stored(15, strings.Repeat("\xff", coord.MaxKeyBytes)), keyname.Stored(1, "k")
		want := map[string]coord.ValueType{hinted: coord.TypeHash, repaired: coord.TypeList, joint: coord.TypeHash, "replaced": coord.TypeString}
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
		for key, kind := range map[string]coord.ValueType{hinted: coord.TypeHash, repaired: coord.TypeList, "replaced": coord.TypeSet} {
			_, err := e.Transactions.Update(ctx, coord.UpdateRequest{Tenant: cluster.Tenant, Key: key, Update: func(coord.State, time.Time) (coord.Mutation, any) {
				return coord.Mutation{Kind: coord.MutationSet, Value: []byte("members"), Type: kind}, nil
			}})
			c.Must(err)
		}
		c.Put("replaced", "v")
		_, err := e.Transactions.Transact(ctx, coord.TransactionRequest{
			Tenant: cluster.Tenant, Writes: []string{hinted, joint}, // the first is only locked
			Run: func(get func(string) (coord.State, bool), _ time.Time) (map[string]coord.Mutation, any, error) {
				found, _ := get(hinted)
				return map[string]coord.Mutation{joint: {Kind: coord.MutationSet, Value: found.Value, Type: found.Type}}, nil, nil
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
			page, err := e.Keys(ctx, coord.KeysRequest{Tenant: cluster.Tenant, Database: db, Limit: 10})
			c.Must(err)
			expect(c, "listed keys", len(page.Keys), keys)
			for i, key := range page.Keys {
				expect(c, "listed type", page.Types[i], want[key])
			}
		}

		backup, err := cluster.TakeBackup(ctx, e, nil)
		c.Must(err)
		_, err = e.Tenants.CreateTenant(ctx, "copy", 3)
		c.Must(err)
		_, err = backup.Restore(ctx, e, "copy")
		c.Must(err)
		for key, kind := range want {
			found, err := e.Transactions.Read(ctx, coord.ReadRequest{Tenant: "copy", Key: key})
			c.Must(err)
			expect(c, "restored type", found.Type, kind)
		}
	}}.run(t)
}
