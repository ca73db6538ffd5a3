package cluster_test

import (
	"context"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
)

var skippingNeedsCoverage = scenario{
	cluster.Config{ReplicationFactor: 1, Coordinators: 1, Latency: time.Millisecond}, func(c *cluster.Cluster) {
		_, err := c.Engine().Tenants.CreateTenant(c.Context(), coord.TenantSpec{ID: "wide", ReplicationFactor: 3})
		c.Must(err)
		full := takeBackup(c, nil)
		c.Put("k", "v")
		replicasOf(c, "k")[0].Crash()

		b := beginBackup(c, full)
		expect(c, "other tenants can be skipped", b.Changes != nil, true)
		expectError(c, "backup without the only replica", b.Finish(c.Context(), c.Engine()), coord.ErrNotInSnapshot)
	},
}

func TestBackup_SkippingNeedsCoverage(t *testing.T) { skippingNeedsCoverage.run(t) }

var skippingMarksOnlyConfirmedNodes = scenario{
	cluster.Config{Coordinators: 1, Latency: time.Millisecond, Options: withoutHealing}, func(c *cluster.Cluster) {
		n1 := c.Node("n1")
		n2 := c.Node("n2")
		now := time.Now().UnixNano()
		giveVersion(c, "k", "late", now, n1)
		n1.Crash()
		b := takeBackup(c, nil)
		c.Heal()

		b = beginBackup(c, b)
		expect(c, "the tenant is skipped", b.Complete, true)
		c.Must(b.Finish(c.Context(), c.Engine()))
		giveVersion(c, "k", "late", now, n2)
		n2.Crash()
		expect(c, "a version that has reached a majority", takeBackup(c, b).Values()["k"], "late")
	},
}

func TestBackup_SkippingMarksOnlyConfirmedNodes(t *testing.T) { skippingMarksOnlyConfirmedNodes.run(t) }

func TestBackup_SkippingBesideALongBackupCausesNoScan(t *testing.T) {
	scenario{oneReplica, func(c *cluster.Cluster) {
		c.Fill("k", 10, "old")
		b := takeBackup(c, nil)
		long := beginBackup(c, nil)
		c.Must(long.Export(c.Context(), c.Engine(), 1))
		b = beginBackup(c, b)
		expect(c, "the tenant is skipped", b.Complete, true)
		c.Must(b.Finish(c.Context(), c.Engine()))

		c.Put("k1", "new")
		expect(c, "exported keys", takeBackup(c, b).Exported, 1)
		c.Must(long.Finish(c.Context(), c.Engine()))
		expect(c, "value in the long backup", long.Values()["k1"], "old")
		expect(c, "value in its successor", takeBackup(c, long).Values()["k1"], "new")
		expect(c, "misses of the journal", c.Node("n1").Store().Stats().Snapshots.JournalMisses, 0)
	}}.run(t)
}

// refusesBases is a node that confirms no base.
type refusesBases struct {
	coord.Replica
	lineage coord.Lineage
}

func (r refusesBases) Ask(ctx context.Context, h coord.Header, req coord.NodeRequest) (any, error) {
	if _, ok := req.(coord.ReleaseRequest); ok {
		_, err := r.Replica.Ask(ctx, h, req)
		return coord.Delta{Lineage: r.lineage}, err
	}
	return r.Replica.Ask(ctx, h, req)
}

func TestBackup_UnconfirmedEarlierBaseIsNotUsed(t *testing.T) {
	scenario{cluster.Config{Coordinators: 1, Latency: time.Millisecond}, func(c *cluster.Cluster) {
		n1 := c.Node("n1")
		full := takeBackup(c, nil)
		n1.Crash()
		last := takeBackup(c, full)
		c.Heal()

		for _, lineage := range []coord.Lineage{coord.LineageUnknown, coord.LineageCollected} {
			n1.Intercept(refusesBases{n1.Store(), lineage})
			b, err := cluster.BeginBackup(c.Context(), c.Engine(), last, full)
			c.Must(err)
			c.Must(b.Finish(c.Context(), c.Engine()))
			expect(c, "the backup builds on the last one", b.Incremental && b.BaseIndex == 0, true)
			expect(c, "open snapshots", n1.Store().Stats().Snapshots.Open, 0)
		}
	}}.run(t)
}
