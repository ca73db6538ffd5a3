package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/test/cluster"
)

var beforeRebuild = cluster.Config{BeforeUpgrade: true, Coordinators: 2, Latency: time.Millisecond}

func awaitNewestFormat(c *cluster.Cluster) {
	for _, co := range c.Coordinators {
		indexes := co.Engine().Indexes
		c.Until("the format has changed", func() bool { return indexes.Format() == coord.NewestTermFormat })
	}
}

func awaitTwins(c *cluster.Cluster, indexes int) {
	c.Until("the twins exist", func() bool { return len(c.Topology().Indexes) == 2*indexes })
}

func declareNames(c *cluster.Cluster) (passed bool) {
	passed, err := cluster.Declare(c.Context(), c.Engine())
	c.Must(err)
	return passed
}

func putUser(ctx context.Context, e *engine.Coordinator, key, name string) error {
	return cluster.WriteAsClient(ctx, e, coord.WriteRequest{
		Tenant: cluster.Tenant, Key: cluster.UserPrefix + key, Value: []byte(`{"name":` + name + `}`),
	})
}

// upgradeWithStalledTwins finishes the upgrade. n3 cannot build the twins until the result is called.
func upgradeWithStalledTwins(c *cluster.Cluster) (finish func()) {
	indexes := len(c.Topology().Indexes)
	c.Node("n3").SetFree(0.5)
	time.Sleep(1100 * time.Millisecond) // A node measures its disk every second.
	c.FinishUpgrade()
	awaitTwins(c, indexes)
	return func() {
		c.Node("n3").SetFree(100)
		awaitNewestFormat(c)
	}
}

// Readers page through an index, and rivals want the same names, from before the finish until the old indexes are gone.
func TestQuery_RebuildUnderLoadFailsNoQueryAndAdmitsNoDuplicate(t *testing.T) {
	scenario{beforeRebuild, func(c *cluster.Cluster) {
		createIndex(c, "rank")
		declareNames(c)
		keys := c.Fill("k", 5, ranked(1))
		var rounds atomic.Int64
		for i, co := range c.Coordinators {
			other := c.Coordinators[1-i]
			c.Client(400*time.Millisecond, func() { expectPagesOfRank(c, keys, co.Engine(), other.Engine()) })
		}
		c.Client(2*time.Second, func() { contestName(c, fmt.Sprint(rounds.Add(1))) })

		c.FinishUpgrade()
		declared := fmt.Sprint(c.Topology().UniqueChanges)
		awaitNewestFormat(c)
		time.Sleep(time.Minute)
		c.Until("the old indexes are gone", func() bool { return len(c.Topology().Indexes) == 2 })
		awaitIndexes(c)
		c.Stop()

		expect(c, "the twin is checked", c.Topology().Indexes[1].Checked, true)
		expect(c, "changes of the flag that retries must mind", fmt.Sprint(c.Topology().UniqueChanges), declared)
		c.Recount()
	}}.run(t)
}

// expectPagesOfRank asks some coordinators in turn for the pages of the keys with the rank 1.
func expectPagesOfRank(c *cluster.Cluster, want []string, engines ...*engine.Coordinator) {
	req := where(`[["rank","=",1]]`)
	req.Limit = 2
	var found []string
	for i := 0; i == 0 || req.After != nil; i++ {
		page, err := engines[i%len(engines)].Queries.Query(c.Context(), coord.Free{}, req)
		expectError(c, "a page", err, nil)
		found = append(found, page.Keys...)
		req.After = page.Next
		time.Sleep(200 * time.Millisecond)
	}
	expect(c, "keys", fmt.Sprint(found), fmt.Sprint(want))
}

// contestName lets all coordinators give a new name to a key at once.
func contestName(c *cluster.Cluster, name string) {
	results := make(chan error)
	for i, co := range c.Coordinators {
		go func() { results <- putUser(c.Context(), co.Engine(), fmt.Sprint(name, "-", i), name) }()
	}
	winners := 0
	for range c.Coordinators {
		if err := <-results; err == nil {
			winners++
		} else {
			expectError(c, "a rival", err, coord.ErrNotUnique)
		}
	}
	expect(c, "keys with the name "+name, winners, 1)
}

func TestQuery_RebuildChangesHowOldValuesCompare(t *testing.T) {
	scenario{beforeRebuild, func(c *cluster.Cluster) {
		createIndex(c, "at")
		c.Put("short", `{"at":"2026-05-01T11:00+02:00"}`)
		c.Put("spaced", `{"at":"2026-05-01 09:00:00"}`)
		nine := where(`[["at","=","2026-05-01T09:00:00Z"]]`)
		fromNine := where(`[["at",">=","2026-05-01T09:00"]]`)
		finish := upgradeWithStalledTwins(c)

		time.Sleep(5 * time.Second)
		expectFound(c, nine)
		_, err := c.Query(fromNine)
		expectError(c, "a bound in a new spelling", err, coord.ErrInvalidRequest)
		progress := c.Engine().Status(c.Context()).IndexRebuild
		expect(c, "the rebuild waits for n3", progress != nil && slices.Contains(progress.Awaited, "n3"), true)

		finish()
		expectFound(c, nine, "short", "spaced")
		expectFound(c, fromNine, "short", "spaced")
		expect(c, "the rebuild", c.Engine().Status(c.Context()).IndexRebuild, nil)
	}}.run(t)
}

func TestQuery_RebuildLeavesATwinWithOffendersUniqueButUnchecked(t *testing.T) {
	scenario{beforeRebuild, func(c *cluster.Cluster) {
		put := func(key, name string) error { return putUser(c.Context(), c.Engine(), key, name) }
		declareNames(c)
		c.Must(errors.Join(put("a", `"2026-05-01T09:00:00Z"`), put("b", `"2026-05-01 09:00"`)))
		c.FinishUpgrade()
		awaitNewestFormat(c)

		expect(c, "unchecked indexes", c.Engine().Status(c.Context()).UncheckedIndexes, 1)
		expectError(c, "a third spelling", put("d", `"2026-05-01T11:00:00+02"`), coord.ErrNotUnique)
		expectError(c, "a write of a duplicate", put("b", `"2026-05-01 09:00:00"`), nil)

		req := coord.UniqueRequest{Index: cluster.UniqueNames(), Tenant: cluster.Tenant}
		part, err := c.Engine().Unique.Enforce(c.Context(), req)
		c.Must(err)
		expect(c, "the check", fmt.Sprint(part.Duplicates), fmt.Sprintf(`[{%s user/a user/b }]`, cluster.Tenant))

		c.Must(put("b", `1`))
		expect(c, "the check passes", declareNames(c), true)
	}}.run(t)
}

// The previous release has begun to leave the first format, and its twins are unique already.
func TestQuery_RebuildReplacesAnUnfinishedOne(t *testing.T) {
	scenario{beforeRebuild, func(c *cluster.Cluster) {
		put := func(key, name string) error { return putUser(c.Context(), c.Engine(), key, name) }
		c.KeepFirstTermFormat()
		declareNames(c)
		c.Must(errors.Join(put("a", `"2026-05-01"`), put("c", `NaN`)))
		next := c.Topology()
		next.Version++
		twin := next.Indexes[0]
		twin.Format = coord.TermFormat2
		next.Indexes = append(next.Indexes, twin)
		c.Must(c.Metadata.SetTopology(c.Context(), coord.TopologyStep{Next: next}))
		c.Refresh()

		c.FinishUpgrade()
		awaitNewestFormat(c)
		time.Sleep(time.Minute)
		c.Until("the old indexes are gone", func() bool { return len(c.Topology().Indexes) == 1 })
		expectError(c, "another spelling", put("d", `"2026-05-01T00:00Z"`), coord.ErrNotUnique)
		expectError(c, "a new offender", put("d", `[1]`), coord.ErrNotComparable)
		expectError(c, "a write of the old offender", put("c", `[1]`), nil)

		req := coord.UniqueRequest{Index: cluster.UniqueNames(), Tenant: cluster.Tenant}
		part, err := c.Engine().Unique.Enforce(c.Context(), req)
		c.Must(err)
		expect(c, "the check", fmt.Sprint(part.Duplicates),
			fmt.Sprintf(`[{%s user/c  the field "name" is an array}]`, cluster.Tenant))
	}}.run(t)
}

func TestQuery_RebuildFollowsChangesOfTheIndexes(t *testing.T) {
	scenario{beforeRebuild, func(c *cluster.Cluster) {
		indexes := c.Engine().Indexes
		createIndex(c, "color")
		declareNames(c)
		c.Put("k", ranked(1))
		finish := upgradeWithStalledTwins(c)

		unique := cluster.UniqueNames()
		unique.Unique = true
		c.Must(indexes.Delete(c.Context(), unique))
		c.Must(indexes.Delete(c.Context(), indexOn("color")))
		c.Must(indexes.Create(c.Context(), indexOn("rank")))
		expect(c, "indexes that users see", len(indexes.List(c.Context())), 2)
		finish()

		var commands []string
		for _, x := range indexes.Known() {
			commands = append(commands, strings.TrimPrefix(x.Command("create"), "coordinator index create "))
		}
		expect(c, "indexes", fmt.Sprint(commands), `[-tenants '*' user/ name -tenants '*' '' rank]`)
		expectFound(c, where(`[["rank","=",1]]`), "k")
	}}.run(t)
}

func TestQuery_DeclarationOutlastsTheChangeOfFormat(t *testing.T) {
	scenario{beforeRebuild, func(c *cluster.Cluster) {
		req := coord.UniqueRequest{Index: cluster.UniqueNames()}
		part, err := c.Engine().Unique.Enforce(c.Context(), req)
		c.Must(err)
		expect(c, "the first part ends", part.Next == nil, false)
		c.FinishUpgrade()
		awaitNewestFormat(c)

		for part.Next != nil {
			req.After = part.Next
			part, err = c.Engine().Unique.Enforce(c.Context(), req)
			c.Must(err)
		}
		expect(c, "the declaration has passed", part.Passed, true)
	}}.run(t)
}

func TestQuery_TwinsCountForNoLimitAndNoQuota(t *testing.T) {
	scenario{beforeRebuild, func(c *cluster.Cluster) {
		for i := range coord.MaxIndexesPerKey - 1 {
			createIndex(c, fmt.Sprint("f", i))
		}
		c.Put("k", ranked(1))
		before := liveSize(c)
		c.FinishUpgrade()
		awaitNewestFormat(c)
		awaitIndexes(c)

		expect(c, "indexes with their twins", len(c.Topology().Indexes), 2*(coord.MaxIndexesPerKey-1))
		expect(c, "stored bytes", liveSize(c), before)
		createIndex(c, "rank")
	}}.run(t)
}

func TestQuery_UniqueTwinLowersNoLimitOfATransaction(t *testing.T) {
	scenario{beforeRebuild, func(c *cluster.Cluster) {
		declareNames(c)
		upgradeWithStalledTwins(c)
		twin := c.Topology().Indexes[1]
		c.Until("a quorum has the twin", func() bool { return c.Engine().Indexes.States(c.Context(), twin)[0].Usable })
		_, err := c.Engine().Indexes.SetUnique(c.Context(), twin)
		c.Must(err)

		users := cluster.Values{}
		for name := range coord.MaxTakenValues {
			users[fmt.Sprint(cluster.UserPrefix, name)] = fmt.Sprintf(`{"name":%d}`, name)
		}
		transact(c, users)
	}}.run(t)
}

func TestQuery_ClusterWithoutIndexesChangesItsFormatAtTheFinish(t *testing.T) {
	scenario{beforeRebuild, func(c *cluster.Cluster) {
		expect(c, "the format before", c.Topology().TermFormat, coord.TermFormat2)
		c.FinishUpgrade()
		expect(c, "the format afterwards", c.Topology().TermFormat, coord.NewestTermFormat)

		createIndex(c, `["a.b"]["c"][nocase]`)
		c.Put("k", `{"a.b":{"c":"Maße"}}`)
		expectFound(c, where(`[["[\"a.b\"].c[nocase]","=","MASSE"]]`), "k")
	}}.run(t)
}
