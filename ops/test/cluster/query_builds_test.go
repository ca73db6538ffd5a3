package cluster_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ring"
)

// The build needs several steps, each of which waits for a slow disk behind writes to its keys.
var buildFollowsWrites = scenario{oneReplica, func(c *cluster.Cluster) {
	padding := strings.Repeat(" ", 3<<10)
	keys := c.Fill("k", 40, padding+ranked(0))
	c.Node("n1").SlowDisk(10 * time.Millisecond)
	for _, key := range keys {
		c.Client(30*time.Millisecond, func() { putOn(c, key, padding+ranked(c.Rand.Int()), "n1") })
	}
	createIndex(c, "rank")
	c.Stop()

	all, err := c.Query(byRank(100))
	c.Must(err)
	expect(c, "keys", all.Count, len(keys))
	c.Recount()
}}

func TestQuery_BuildFollowsWrites(t *testing.T) { buildFollowsWrites.run(t) }

// stallBuild creates an index that only n1 can build, until the result is called.
func stallBuild(c *cluster.Cluster, fields ...string) (finish func()) {
	setFree := func(share float64) {
		c.Node("n2").SetFree(share)
		c.Node("n3").SetFree(share)
		time.Sleep(1100 * time.Millisecond) // A node measures its disk every second.
	}
	setFree(0.5)
	c.Must(c.Engine().Indexes.Create(c.Context(), indexOn(fields...)))
	for _, n := range c.Nodes() {
		c.Until(n.ID+" knows the index", func() bool { return len(indexesOf(c, n)) == len(c.Topology().Indexes) })
	}
	return func() {
		setFree(100)
		awaitIndexes(c)
	}
}

var unbuiltIndexServesNoPart = scenario{quietly, func(c *cluster.Cluster) {
	keys := c.Fill("k", 3, ranked(1))
	finish := stallBuild(c, "rank")
	_, err := c.Query(byRank(10))
	expectError(c, "a query during the build", err, coord.ErrIndexBuilding)

	finish()
	expectFound(c, byRank(10), keys...)
}}

func TestQuery_UnbuiltIndexServesNoPart(t *testing.T) { unbuiltIndexServesNoPart.runBothWays(t) }

var unknownIndexIsNotEmpty = indexed(oneReplica, "rank", func(c *cluster.Cluster) {
	store := c.Node("n1").Store()
	askForAnother := func(ctx context.Context, h coord.Header, req coord.IndexRequest) (coord.ScanPage, error) {
		req.Index++
		return coord.Ask(ctx, store, h, req)
	}
	walkAnother := func(ctx context.Context, h coord.Header, req coord.ReportRequest) (coord.Report, error) {
		req.Ranges[0].Index++
		return coord.Ask(ctx, store, h, req)
	}
	c.Node("n1").Intercept(cluster.Override(cluster.Override(store, askForAnother), walkAnother))
	_, err := c.Query(byRank(10))
	expectError(c, "a query of a node that lacks the definition", err, coord.ErrIndexBuilding)
})

func TestQuery_UnknownIndexIsNotEmpty(t *testing.T) { unknownIndexIsNotEmpty.runBothWays(t) }

func TestQuery_NewBuildDisturbsNoQuery(t *testing.T) {
	indexed(cluster.Config{}, "rank", func(c *cluster.Cluster) {
		const value = `{"rank":1,"color":2}`
		c.Put("k", value)
		finish := stallBuild(c, "rank", "color")
		expect(c, "fields in use during the build", len(expectFound(c, where(value), "k").Index.Fields), 1)
		askOnly(c, "n1", "n2")
		expectFound(c, where(value), "k")

		finish()
		expect(c, "fields in use after the build", len(expectFound(c, where(value), "k").Index.Fields), 2)
	}).runBothWays(t)
}

func TestQuery_ReturningNodeBuildsAndDropsByItself(t *testing.T) {
	indexed(cluster.Config{}, "color", func(c *cluster.Cluster) {
		putOn(c, "k", ranked(1), "n1", "n3")
		c.Node("n3").Crash()
		c.Must(c.Engine().Indexes.Create(c.Context(), indexOn("rank")))
		c.Must(c.Engine().Indexes.Delete(c.Context(), indexOn("color")))

		c.Node("n3").Start()
		awaitIndexes(c)
		askOnly(c, "n2", "n3")
		expectFound(c, byRank(10), "k")
		c.Recount()
	}).run(t)
}

func TestQuery_JoiningNodeBuildsByItself(t *testing.T) {
	indexed(oneReplica, "rank", func(c *cluster.Cluster) {
		keys := c.Fill("k", 10, ranked(1))
		c.Await(c.Add(c.NewNode()))
		c.Await(c.Remove(c.Node("n1"), coord.Removal{}))
		expectFound(c, byRank(3), keys...)
		c.Recount()
	}).run(t)
}

func TestQuery_EntriesCountOnceWhileKeysMove(t *testing.T) {
	scenario{slowMoves(ring.ByKey), func(c *cluster.Cluster) {
		for i := range 60 {
			c.Put(job(i), fmt.Sprintf(`{"text":"%04000d"}`, i))
		}
		records := liveSize(c)
		createIndex(c, "text")
		entries := liveSize(c) - records
		expect(c, "the entries count", entries > 60*256, true)

		m := c.Regroup()
		for ended := false; !ended; time.Sleep(time.Second) {
			before := c.Topology()
			excess := liveSize(c) - records - entries
			// The nodes do not learn of a new ring at the same instant, and each rounds its share.
			if before.Epoch == c.Topology().Epoch && max(excess, -excess) > entries/100 {
				c.Errorf("the entries count %d bytes, want %d", entries+excess, entries)
			}
			ended = !before.Migration(m.ID).EndedAt.IsZero()
		}
		expect(c, "former replicas still have keys", copiesOnDisk(c) > 3*60, true)
	}}.run(t)
}

func TestQuery_DefinitionsSurviveALostMetadataStore(t *testing.T) {
	indexed(cluster.Config{}, "rank", func(c *cluster.Cluster) {
		c.Put("k", ranked(1))
		restartOn(c, func() { c.RevertMetadata(c.EmptyDump()) })
		_, err := c.Engine().Cluster.Recover(c.Context(), []coord.StorageNode{{Host: "n2", Port: 1}}, false)
		c.Must(err)
		expect(c, "indexes in the store", len(c.Topology().Indexes), 1)
		expectFound(c, byRank(10), "k")
	}).run(t)
}

func TestQuery_OlderMetadataStoreUndoesNoDefinition(t *testing.T) {
	indexed(cluster.Config{}, "color", func(c *cluster.Cluster) {
		dump := c.DumpMetadata()
		c.Must(c.Engine().Indexes.Create(c.Context(), indexOn("rank")))
		c.Must(c.Engine().Indexes.Delete(c.Context(), indexOn("color")))
		restartOn(c, func() { c.RevertMetadata(dump) })
		c.Until("the store is restored", func() bool { return total(c, restorations) > 0 })
		rank := indexOn("rank")
		expect(c, "indexes in the store", fmt.Sprint(c.Topology().Indexes), fmt.Sprint([]coord.Index{rank.Twin()}))
	}).run(t)
}
