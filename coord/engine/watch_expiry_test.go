package engine_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/test/cluster"
)

// putUntil writes a value that expires at a time.
func putUntil(t testing.TB, e *engine.Coordinator, key string, expires time.Time) {
	t.Helper()
	update := func(coord.State, time.Time) (coord.Mutation, any) {
		return coord.Mutation{Kind: coord.MutationSet, Value: []byte("v"), Expires: expires.UnixNano()}, nil
	}
	_, err := e.Writes.Update(t.Context(), coord.Free{},
		coord.UpdateRequest{Tenant: cluster.Tenant, Key: key, Update: update})
	if err != nil {
		t.Fatal(err)
	}
}

// awaitExpiry receives updates until an expired key arrives. The key must be the given one.
func (w *watcher) awaitExpiry(key string) {
	w.t.Helper()
	for {
		u := w.next()
		for _, k := range u.Keys {
			if k.Version.Stripped {
				if k.Key != key || u.Resync {
					w.t.Fatalf("got the expiry of %s, resync: %t; want that of %s", k.Key, u.Resync, key)
				}
				return
			}
		}
	}
}

// The key is older than the watch. The test runs in virtual time, so the delay is exact.
func TestWatch_SendsExpiry(t *testing.T) {
	skewNodes := func(skew time.Duration) func(*cluster.Cluster) {
		return func(c *cluster.Cluster) {
			for _, n := range c.Nodes() {
				n.SetSkew(skew)
			}
		}
	}
	for name, fault := range map[string]func(*cluster.Cluster){
		"no fault":        func(*cluster.Cluster) {},
		"node down":       func(c *cluster.Cluster) { c.Node("n1").Crash() },
		"node silent":     func(c *cluster.Cluster) { c.Node("n1").SetReach(cluster.Silent) },
		"nodes ahead":     skewNodes(90 * time.Millisecond),
		"nodes behind":    skewNodes(-90 * time.Millisecond),
		"wrong own clock": func(c *cluster.Cluster) { c.Coordinators[0].SetSkew(time.Hour) },
		"wrong node clocks": func(c *cluster.Cluster) {
			c.Node("n1").SetSkew(time.Hour)
			c.Node("n2").SetSkew(-time.Hour)
		},
	} {
		for _, fromNow := range []bool{false, true} {
			t.Run(fmt.Sprint(name, ", from now ", fromNow), func(t *testing.T) {
				run(t, func(t *testing.T) {
					c := newCluster(t, 3)
					e := start(c, nil)
					expires := time.Now().Add(7 * time.Second)
					for _, key := range []string{"k", "renewed"} {
						putUntil(t, e, key, expires)
					}
					fault(c)
					w := watch(t, e, coord.WatchRequest{FromNow: fromNow})
					defer w.end()
					for w.token == nil {
						w.next()
					}
					putUntil(t, e, "renewed", expires.Add(365*24*time.Hour))
					w.awaitExpiry("k")
					if late := time.Since(expires); late < 0 || late > 3*time.Second {
						t.Errorf("the expiry arrives %v after its time", late)
					}
					if u := w.next(); len(u.Keys) != 0 || e.Counters().WatchExpiries != 1 {
						t.Errorf("the next update is %+v, after %d expiries", u, e.Counters().WatchExpiries)
					}
				})
			})
		}
	}
}

func TestWatch_ResumedWatchSendsExpiry(t *testing.T) {
	for name, away := range map[string]func(*cluster.Cluster){
		"briefly":                    func(*cluster.Cluster) { time.Sleep(5 * time.Second) },
		"until the value is dropped": func(*cluster.Cluster) { time.Sleep(90 * time.Second) },
		"while all nodes are down": func(c *cluster.Cluster) {
			for _, n := range c.Nodes() {
				n.Crash()
			}
			time.Sleep(90 * time.Second)
			c.Heal()
			time.Sleep(10 * time.Second)
		},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T) {
				c := newCluster(t, 3)
				first := start(c, nil)
				second := start(c, nil)
				putUntil(t, first, "k", time.Now().Add(2*time.Second))
				w := watch(t, first, coord.WatchRequest{FromNow: true})
				w.next()
				w.end()
				away(c)
				w = watch(t, second, coord.WatchRequest{Token: w.token})
				defer w.end()
				w.awaitExpiry("k")
			})
		})
	}
}

// The nodes have logged the expiry for a coordinator whose clock is ahead, before a watch lists the key as live.
func TestWatch_WatchOfSlowerCoordinatorSendsExpiry(t *testing.T) {
	run(t, func(t *testing.T) {
		// Two nodes have no majority for either clock, so neither coordinator is corrected. With a difference of
		// more than 2 s, both would refuse expiring values.
		c := cluster.New(t, cluster.Config{Nodes: 2, ReplicationFactor: 2, Combined: true})
		c.Node("n1").SetSkew(950 * time.Millisecond)
		c.Node("n2").SetSkew(-950 * time.Millisecond)
		fast := start(c, nil)
		slow := start(c, nil)
		expires := time.Now().Add(5 * time.Second)
		putUntil(t, fast, "k", expires)
		first := watch(t, fast, coord.WatchRequest{Prefix: "other"}) // A watch of the key would store the expiry.
		defer first.end()
		// The second watch must end its listing before its own clock reaches the expiry.
		time.Sleep(time.Until(expires) + 650*time.Millisecond)
		second := watch(t, slow, coord.WatchRequest{})
		defer second.end()
		second.awaitExpiry("k")
		if value, err := get(t, slow, "k", coord.Quorum); err == nil {
			t.Errorf("a read after the expiry returns %q", value)
		}
	})
}

// More keys expire at once than a node logs in one commit. Watches of other keys do nothing.
func TestWatch_SendsManyExpiries(t *testing.T) {
	run(t, func(t *testing.T) {
		const keys = 1100
		e := start(newCluster(t, 3), nil)
		expires := time.Now().Add(8 * time.Second)
		for i := range keys {
			putUntil(t, e, fmt.Sprint("k", i), expires)
		}
		putUntil(t, e, "lasting", expires.Add(365*24*time.Hour))
		w := watch(t, e, coord.WatchRequest{FromNow: true, Prefix: "k"})
		w.next()
		w.end()
		quietWatches(t, e, "lasting", "other")
		steps := e.Watches.Stats().Steps
		time.Sleep(time.Until(expires) + 3*time.Second)
		steps = e.Watches.Stats().Steps - steps
		if steps != 0 {
			t.Errorf("the watches of other keys took %d steps", steps)
		}
		w = watch(t, e, coord.WatchRequest{Token: w.token, Prefix: "k"})
		defer w.end()
		for expired := map[string]bool{}; len(expired) < keys; {
			for _, k := range w.next().Keys {
				if k.Version.Stripped {
					expired[k.Key] = true
				}
			}
		}
	})
}
