package parity

import (
	"flag"
	"fmt"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/tier"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/rejections"
)

var (
	runs      = flag.Int("protocols.runs", 2, "number of runs of TestSharedKeys")
	firstSeed = flag.Uint64("protocols.seed", 1, "seed of its first run")
)

// TestSharedKeys lets clients of all protocols share keys through two coordinators, one of them
// overloaded, at the tenant's limits and under faults. The history must be linearizable, and
// what was reported as not applied must never be read.
func TestSharedKeys(t *testing.T) {
	for i := range uint64(*runs) {
		t.Run(fmt.Sprint("seed=", *firstSeed+i), func(t *testing.T) {
			if i > 0 {
				tier.Long(t)
			}
			t.Parallel()
			cluster.InVirtualTime(t, func(t *testing.T) { shareKeys(t, *firstSeed+i) })
		})
	}
}

func shareKeys(t *testing.T, seed uint64) {
	c := newCluster(t, cluster.Config{Seed: seed, Nodes: 4}, 2)
	var sites []*site
	var sessions []cluster.Session
	for i, co := range c.Coordinators {
		s := newSite(t, c, co.Engine(), settings{
			Options: entry.Options{MaxInFlight: []int{3, 0}[i], ReadTimeout: time.Second, WriteTimeout: time.Second},
		})
		for _, p := range protocols {
			sessions = append(sessions, p.connect(s, ""), p.connect(s, ""))
		}
		sites = append(sites, s)
	}
	sites[0].limit(coord.LimitsChange{OperationsPerSecond: new(int64(60)), Concurrency: new(int64(6))})
	c.Start(cluster.Sessions(sessions, 12))
	for range 4 {
		time.Sleep(2 * time.Second)
		c.SetDelay(20 * time.Millisecond)
		for range 1 + c.Rand.IntN(2) { // two faults leave only some keys with a quorum
			node := c.Members()[c.Rand.IntN(4)]
			[]func(){
				node.Crash, node.StallDisk, func() { c.SetLoss(10) },
				func() { node.SetReach(cluster.Silent) }, func() { node.SetReach(cluster.OneWay) },
			}[c.Rand.IntN(5)]()
		}
		time.Sleep(2 * time.Second)
		c.Heal()
	}
	c.Verify()
	if succeeded, _ := c.Requests(); succeeded < 200 {
		t.Errorf("invalid run: only %d requests succeeded", succeeded)
	}
	for _, p := range protocols {
		overloaded := sites[0].gate.Rejections().Of(p.name, rejections.Overloaded)
		limited := sites[1].gate.Rejections().Of(p.name, "RATE_LIMIT_EXCEEDED")
		if overloaded == 0 || limited == 0 {
			t.Errorf("invalid run: %s met overload %d times, and the tenant's limits %d times",
				p.name, overloaded, limited)
		}
	}
}
