package cluster_test

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ring"
)

func TestEngine_InspectionShowsStaleAndUnavailableReplicas(t *testing.T) {
	scenario{cluster.Config{Options: withoutHealing}, func(c *cluster.Cluster) {
		ctx := c.Context()
		e := c.Engine()
		n3 := c.Node("n3")
		c.Put("k0", "old")
		c.Converge()
		missWrites(c, n3, 1, "new")
		last := explain(c, "k0").Replicas[2]
		expect(c, "replica that is asked last", last.Node.ID, n3.ID)
		expect(c, "its standing", last.Standing, coord.Down)
		nodes, err := e.Nodes(ctx)
		c.Must(err)
		for _, n := range nodes {
			expect(c, n.ID+" is unavailable", n.Unavailable != nil, n.ID == n3.ID)
		}

		c.Heal()
		copies, err := e.KV.Inspect(ctx, cluster.Tenant, "k0")
		c.Must(err)
		expect(c, "copies", len(copies), 3)
		for _, held := range copies {
			expect(c, held.Node+" has the newest version", held.Highest, held.Node != n3.ID)
		}
		coordinators, err := e.Cluster.Coordinators(ctx)
		c.Must(err)
		expect(c, "coordinators", len(coordinators), 2)
	}}.run(t)
}

func TestEngine_TenantSizesAndLimits(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		ctx := c.Context()
		e := c.Engine()
		c.Fill("k", 10, "12345678")
		c.Converge()
		tenants, err := e.Tenants.Tenants(ctx, "", 10)
		c.Must(err)
		c.Node("n3").Crash()
		sizes, err := e.Cluster.StoredSizes(ctx, tenants)
		c.Must(err)
		expect(c, "bytes of keys and values", fmt.Sprint(len(sizes.Usage), sizes.Usage[0].Live), "1 100")

		_, err = e.Tenants.SetTenantLimits(ctx, cluster.Tenant, coord.LimitsChange{Concurrency: new(int64(7))})
		c.Must(err)
		tenant, err := c.Coordinators[1].Engine().Tenants.Tenant(ctx, cluster.Tenant)
		c.Must(err)
		expect(c, "limit at the other coordinator", tenant.Limits.Concurrency, 7)
		_, err = e.Tenants.CreateTenant(ctx, coord.TenantSpec{ID: cluster.Tenant, ReplicationFactor: 3})
		expectError(c, "second creation", err, coord.ErrTenantExists)
	}}.run(t)
}

func TestKV_TraceShowsSkippedReplica(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		c.Node("n3").Crash()
		ended := make(chan struct{})
		trace := &coord.Trace{Ended: func(*coord.Trace) { close(ended) }}
		_, err := c.Engine().KV.Write(c.Context(), coord.Free{}, coord.WriteRequest{
			Tenant: cluster.Tenant, Key: "k", Value: []byte("v"), IdempotencyKey: "once", Trace: trace,
		})
		c.Must(err)
		<-ended
		steps, _, winner := trace.Steps()
		for _, kind := range []coord.TraceKind{
			coord.TraceSkip, coord.TraceSend, coord.TraceReply, coord.TraceRecorded, coord.TraceHint,
			coord.TraceResponse,
		} {
			expect(c, fmt.Sprint("the trace has a step ", kind),
				slices.ContainsFunc(steps, func(s coord.TraceStep) bool { return s.Kind == kind }), true)
		}
		held := c.Node("n1").Head("k")
		expect(c, "version in the trace", winner.Ballot(), held.Ballot())
	}}.run(t)
}

// Explanations and outages must predict what happens to real writes.
func TestEngine_PredictionsAgreeWithWrites(t *testing.T) {
	for name, test := range map[string]struct {
		nodes int
		fault func(c *cluster.Cluster)
		fails bool
	}{
		"one down":         {3, func(c *cluster.Cluster) { c.Node("n1").Crash() }, false},
		"two of five down": {5, func(c *cluster.Cluster) { c.Node("n1").Crash(); c.Node("n2").Crash() }, true},
		"stalled and down": {3, func(c *cluster.Cluster) { c.Node("n1").StallDisk(); c.Node("n2").Crash() }, true},
		"rebuilt and down": {3, func(c *cluster.Cluster) {
			n1 := c.Node("n1")
			c.Node("n2").Intercept(cluster.OnlyCatalog{Replica: c.Node("n2").Store()})
			n1.LoseDisk()
			c.AwaitStatus(c.Add(n1), coord.MigrationInProgress)
			c.Refresh()
			c.Node("n2").Crash()
		}, true},
	} {
		t.Run(name, scenario{cluster.Config{Nodes: test.nodes}, func(c *cluster.Cluster) {
			keys := c.Fill("k", 20, "v")
			test.fault(c)
			time.Sleep(30 * time.Second)
			e := c.Engine()
			failed := 0.0
			outages := e.Outages(e.Status(c.Context()).Nodes)
			for _, key := range keys {
				predicted := explain(c, key)
				for _, r := range predicted.Replicas {
					if r.Node.ID == "n1" {
						expect(c, "standing of n1", r.Standing, coord.Down)
					}
				}
				_, err := e.KV.Write(c.Context(), coord.Free{}, coord.WriteRequest{
					Tenant: cluster.Tenant, Key: key, Value: []byte("w"), Level: coord.Quorum,
				})
				expect(c, fmt.Sprintf("quorum of %s is met (%v)", key, err), predicted.Levels[1].Met, err == nil)
				if err != nil {
					failed += 1 / float64(len(keys))
				}
			}
			expect(c, "writes fail", failed > 0, test.fails)
			expect(c, "there is an outage", len(outages) > 0, test.fails)
			for _, o := range outages {
				expect(c, fmt.Sprintf("%+v is near the failed share %v", o, failed),
					math.Abs(o.Writes-failed) < 0.3 && o.Reads == o.Writes, true)
			}
		}}.run)
	}
}

// described changes what a node says about its disk.
type described struct {
	coord.Replica
	change func(*coord.NodeDescription)
}

func (d described) Ask(ctx context.Context, h coord.Header, req coord.NodeRequest) (any, error) {
	if req, ok := req.(coord.DescribeRequest); ok {
		who, err := coord.Ask(ctx, d.Replica, h, req)
		d.change(&who)
		return who, err
	}
	return d.Replica.Ask(ctx, h, req)
}

func TestEngine_FullAndDamagedDisksLackVotes(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		c.Put("k", "v")
		e := c.Engine()
		n1 := c.Node("n1")
		n2 := c.Node("n2")
		c.Node("n3").Crash()
		n1.Intercept(described{n1.Store(), func(who *coord.NodeDescription) { who.DiskFull = true }})
		n2.Intercept(described{
			n2.Store(),
			func(who *coord.NodeDescription) { who.Damaged = []ring.Span{{First: 1 << 62, Last: 1<<63 - 1}} },
		})
		c.Eventually("the outage is known", func() error {
			nodes, err := e.Nodes(c.Context())
			c.Must(err)
			got := e.Outages(nodes)
			if len(got) != 1 || math.Abs(got[0].Reads-0.25) > 1e-9 || math.Abs(got[0].Writes-1) > 1e-9 {
				return fmt.Errorf("outages %+v", got)
			}
			return nil
		})
		predicted := explain(c, "k")
		expect(c, "quorum is met", predicted.Levels[1].Met, false)
		for _, r := range predicted.Replicas {
			expect(c, r.Node.ID+" serves only reads", r.ServesReads, r.Node.ID == "n1")
		}
	}}.run(t)
}

func TestEngine_ALostStoreDeniesNoTenant(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		c.Put("k", "v")
		restartOn(c, func() { c.RevertMetadata(c.EmptyDump()) })
		ctx := c.Context()
		e := c.Engine()
		time.Sleep(time.Second) // The catalog is compared while no node is registered.
		_, err := e.Locks.Read(ctx, coord.Free{}, coord.ReadRequest{Tenant: cluster.Tenant, Key: "k"})
		expectError(c, "read without nodes", err, coord.ErrNoQuorum)
		_, err = e.Backups.BeginBackup(ctx, coord.BackupRequest{})
		expectError(c, "backup without nodes", err, coord.ErrNoQuorum)
		for _, n := range c.Nodes() {
			_, err := e.Members.RegisterNode(ctx, n.Registration())
			c.Must(err)
		}
		_, err = e.Locks.Read(ctx, coord.Free{}, coord.ReadRequest{Tenant: cluster.Tenant, Key: "k"})
		expect(c, fmt.Sprintf("the first read (%v) names the way out", err),
			strings.Contains(fmt.Sprint(err), "coordinator recover"), true)
		c.Until("the loss is known", func() bool { return e.Status(ctx).MetadataLost })
		_, err = e.Locks.Read(ctx, coord.Free{}, coord.ReadRequest{Tenant: cluster.Tenant, Key: "k"})
		expectError(c, "read", err, coord.ErrDiverged)
		_, err = e.Tenants.Tenant(ctx, cluster.Tenant)
		expectError(c, "get the tenant", err, coord.ErrDiverged)
		_, err = e.Tenants.Tenants(ctx, "", 10)
		expectError(c, "list tenants", err, coord.ErrDiverged)

		_, err = e.Cluster.Recover(ctx, []coord.StorageNode{{Host: "n1", Port: 1}}, false)
		c.Must(err)
		expectValues(c, []string{"k"}, "v")
		expect(c, "the store counts as lost", e.Status(ctx).MetadataLost, false)
	}}.run(t)
}
