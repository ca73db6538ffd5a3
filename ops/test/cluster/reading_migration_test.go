package cluster_test

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ring"
)

// The replicas that stay are no majority of the future ones, because one of them is down.
func TestQuery_RemovalOnOneReplicaHidesNoKeyWhileKeysMove(t *testing.T) {
	config := cluster.Config{Nodes: 5, PartitionBy: ring.ByTenant}
	indexed(config, "rank", func(c *cluster.Cluster) {
		old := replicaIDs(c, "k")
		putOn(c, "k", inside, old[0], old[1])
		beginWithoutCopies(c, func() coord.Migration { return c.Resize(5) })
		putOn(c, "k", outside, old[1])
		expectAgreement(c, nodesBut(c, old[0]), nodesBut(c, old[1]))
	}).run(t)
}

func nodesBut(c *cluster.Cluster, id string) (others []string) {
	for _, n := range c.Nodes() {
		if n.ID != id {
			others = append(others, n.ID)
		}
	}
	return others
}

// afterTheCopy raises the replication factor of one partition from 1 to 3, and returns the ids of the new replicas.
// An event happens when the old one has sent the last page of the copy.
func afterTheCopy(c *cluster.Cluster, event func(old string)) (gaining []string, scannedAgain int64) {
	old := c.Node(replicaIDs(c, "k")[0])
	var once sync.Once
	var again atomic.Int64
	scan := func(ctx context.Context, h coord.Header, req coord.ScanRequest) (coord.ScanPage, error) {
		page, err := coord.Ask(ctx, old.Store(), h, req)
		if m := c.Engine().Cluster.View().Migration; m != nil && m.Copied {
			again.Add(int64(len(page.Items)))
		} else if req.Span.Contains(c.Token("k")) && page.Next == nil {
			once.Do(func() { event(old.ID) })
		}
		return page, err
	}
	old.Intercept(cluster.Override(old.Store(), scan))
	c.Await(c.Resize(3))
	return nodesBut(c, old.ID), again.Load()
}

// The write has failed, because it has reached none of the future replicas.
var shownVersionSurvivesTheMove = indexed(onePartition, "rank", func(c *cluster.Cluster) {
	const others = 3000
	putJobsOn(c, others, foreignVersion(time.Now(), 0, outside), replicaIDs(c, "k")...)
	gaining, scannedAgain := afterTheCopy(c, func(old string) {
		putOn(c, "k", inside, old)
		expectFound(c, where(inside), "k")
	})
	askOnly(c, gaining...)
	expect(c, "the value that the query has shown", c.Get("k"), inside)
	expect(c, "most keys are scanned only once", scannedAgain < others/4, true)
})

func TestQuery_WhatItShowsWhileKeysMoveLasts(t *testing.T) { shownVersionSurvivesTheMove.run(t) }

// The write comes after the second copy as well.
var lastJointEpochNeedsBothRings = indexed(onePartition, "rank", func(c *cluster.Cluster) {
	old := c.Node(replicaIDs(c, "k")[0])
	var once sync.Once
	var shown atomic.Bool
	checksums := func(ctx context.Context, h coord.Header, req coord.ChecksumRequest) ([]coord.SpanChecksums, error) {
		sums, err := coord.Ask(ctx, old.Store(), h, req)
		if m := c.Engine().Cluster.View().Migration; m != nil && m.Copied {
			once.Do(func() {
				putOn(c, "k", inside, old.ID)
				page, _ := c.Query(where(inside))
				shown.Store(page.Count == 1)
			})
		}
		return sums, err
	}
	old.Intercept(cluster.Override(old.Store(), checksums))
	c.Await(c.Resize(3))

	expect(c, "the query has shown the key", shown.Load(), true)
	askOnly(c, nodesBut(c, old.ID)...)
	expect(c, "its value", c.Get("k"), inside)
})

func TestQuery_NeedsBothRingsOnceTheCopyIsComplete(t *testing.T) { lastJointEpochNeedsBothRings.run(t) }
