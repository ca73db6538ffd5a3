package cluster_test

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
)

var errEnough = errors.New("the test has seen enough")

// watchUntil watches from a token until enough returns true, and returns the last token.
func watchUntil(c *cluster.Cluster, token []byte, what string, enough func(coord.WatchUpdate) bool) []byte {
	return watchPrefixUntil(c, "", token, what, enough)
}

func watchPrefixUntil(
	c *cluster.Cluster, prefix string, token []byte, what string, enough func(coord.WatchUpdate) bool,
) []byte {
	ctx, cancel := context.WithTimeout(c.Context(), time.Minute)
	defer cancel()
	err := c.Engine().Watches.Watch(ctx, coord.Free{},
		coord.WatchRequest{Tenant: cluster.Tenant, Prefix: prefix, Token: token},
		func(u coord.WatchUpdate) error {
			token = u.Token
			if enough(u) {
				return errEnough
			}
			return nil
		})
	if !errors.Is(err, errEnough) {
		c.Fatalf("watch until %s: %v", what, err)
	}
	return token
}

func hasToken(u coord.WatchUpdate) bool { return u.Token != nil }

func currentToken(c *cluster.Cluster) []byte { return watchUntil(c, nil, "it has a token", hasToken) }

var watchSeesUpdates = scenario{cluster.Config{}, func(c *cluster.Cluster) {
	token := currentToken(c)
	_, err := c.Engine().Writes.Update(c.Context(), coord.Free{}, coord.UpdateRequest{
		Tenant: cluster.Tenant, Key: "k", Update: func(coord.State, time.Time) (coord.Mutation, any) {
			return coord.Mutation{Kind: coord.MutationSet, Value: []byte("v")}, nil
		},
	})
	c.Must(err)
	watchUntil(c, token, "the update arrives", func(u coord.WatchUpdate) bool { return len(u.Keys) > 0 })
	expect(c, "resyncs", c.Engine().Counters().WatchResyncs, 0)
}}

func TestWatch_SeesConditionalUpdates(t *testing.T) { watchSeesUpdates.run(t) }

var tokenCoversOnlySentChanges = scenario{cluster.Config{}, func(c *cluster.Cluster) {
	token := currentToken(c)
	keys := c.Fill("k", 100, "v")
	seen := map[string]bool{}
	atLeast := func(count int) func(coord.WatchUpdate) bool {
		return func(u coord.WatchUpdate) bool {
			for _, k := range u.Keys {
				seen[k.Key] = true
			}
			return len(seen) >= count
		}
	}
	token = watchUntil(c, token, "the first key arrives", atLeast(1))
	c.Coordinators[0].Crash()
	watchUntil(c, token, "all keys have arrived", atLeast(len(keys)))
}}

func TestWatch_ResumesAtAnotherCoordinator(t *testing.T) { tokenCoversOnlySentChanges.run(t) }

var watchResyncsAfterHole = scenario{cluster.Config{}, func(c *cluster.Cluster) {
	token := currentToken(c)
	c.Put("k", "v")
	for _, n := range c.Nodes() {
		n.LoseDisk()
		c.Await(c.Add(n))
	}
	c.Refresh()
	watchUntil(c, token, "a resync sends the key", func(u coord.WatchUpdate) bool {
		return u.Resync && len(u.Keys) > 0
	})
}}

func TestWatch_ResyncsAfterChangeLogsAreLost(t *testing.T) { watchResyncsAfterHole.run(t) }

// lostVersion is a wrapper for Intercept. It reports changes of the key "trigger" as a high version
// of "k", like a node that has logged such a version and then ceased to be a replica.
type lostVersion struct{ coord.Replica }

func (l lostVersion) Ask(ctx context.Context, h coord.Header, req coord.NodeRequest) (any, error) {
	if req, ok := req.(coord.ChangesRequest); ok {
		page, err := coord.Ask(ctx, l.Replica, h, req)
		for i := range page.Changes {
			if change := &page.Changes[i]; change.Key == "trigger" {
				change.Key = "k"
				change.Version.Timestamp += int64(time.Minute)
			}
		}
		return page, err
	}
	return l.Replica.Ask(ctx, h, req)
}

// A version is committed after a watch has given up on finding a higher one.
// With random latencies, the watch might never get the report of n1, which it does not need.
var watchSeesLateCommit = scenario{steadyCluster(), func(c *cluster.Cluster) {
	c.Put("k", "old")
	c.Node("n1").Intercept(lostVersion{c.Node("n1").Store()})
	token := currentToken(c)
	c.Put("trigger", "v")
	written := false
	watchUntil(c, token, "the write arrives", func(u coord.WatchUpdate) bool {
		for _, k := range u.Keys {
			if k.Key == "k" && written {
				return string(k.Version.Value) == "v"
			} else if k.Key == "k" {
				c.Put("k", "v")
				written = true
			}
		}
		return false
	})
}}

func TestWatch_SeesCommitBelowLostVersion(t *testing.T) { watchSeesLateCommit.run(t) }

// refuseInserts sends a transaction that locks absent keys and writes none, and waits until no node holds them.
func refuseInserts(c *cluster.Cluster, keys []string) {
	for _, key := range keys {
		req := cluster.Transaction(nil, []string{key, key + "/other"}, noChanges)
		req.Ranges = []*coord.RangeAccess{cluster.Folder(key, 1)} // A transaction with a range takes locks.
		_, err := c.Engine().Transactions.Transact(c.Context(), coord.Free{}, req)
		c.Must(err)
	}
	c.Until("the placeholders are dropped", func() bool {
		return !slices.ContainsFunc(c.Nodes(), func(n *cluster.Node) bool {
			return slices.ContainsFunc(keys, func(key string) bool { return n.Head(key).Timestamp != 0 })
		})
	})
}

// expectOnlyHeartbeat resumes a watch, which must send no key before its first heartbeat. It returns the new token.
func expectOnlyHeartbeat(c *cluster.Cluster, token []byte) []byte {
	return watchUntil(c, token, "a heartbeat arrives", func(u coord.WatchUpdate) bool {
		expect(c, "keys that the watch sends", len(u.Keys), 0)
		return len(u.Keys) == 0
	})
}

func TestWatch_PassesRefusedInserts(t *testing.T) {
	for _, reach := range []cluster.Reach{cluster.Up, cluster.Rejected, cluster.Silent} {
		t.Run(string(reach), scenario{cluster.Config{}, func(c *cluster.Cluster) {
			token := currentToken(c)
			refuseInserts(c, []string{"a", "b", "c"})
			c.Node("n3").SetReach(reach)

			newer := expectOnlyHeartbeat(c, token)
			expect(c, "the token has advanced", slices.Equal(newer, token), false)
		}}.run)
	}
}

// readsFail is a wrapper for Intercept. The node serves only its log, like one that fails after a watch has read that.
type readsFail struct{ coord.Replica }

func (readsFail) Do(call *coord.Call) { call.Finish(coord.ErrReplicaUnavailable) }

// A failed write is only on n3, which stops responding. Later, a read commits it on n1, which then fails instead.
func TestWatch_PassesAVersionOnANodeThatIsDown(t *testing.T) {
	scenario{cluster.Config{Options: withoutHealing}, func(c *cluster.Cluster) {
		n3 := c.Node("n3")
		token := currentToken(c)
		writeOnlyTo(c, n3, "k", "v")
		n3.Intercept(readsFail{n3.Store()})

		heartbeats := 0
		token = watchUntil(c, token, "two heartbeats arrive", func(u coord.WatchUpdate) bool {
			expect(c, "keys that the watch sends", len(u.Keys), 0)
			heartbeats++
			return heartbeats == 2
		})

		n3.Intercept(n3.Store())
		c.Node("n2").SetReach(cluster.Rejected)
		expect(c, "value", c.Get("k"), "v")
		c.Node("n1").Crash()
		c.Node("n2").SetReach(cluster.Up)
		// Only the log of n3 has the version now, unless the watch itself reads the key.
		watchUntil(c, token, "the write arrives", func(u coord.WatchUpdate) bool { return len(u.Keys) > 0 })
	}}.run(t)
}

// countHeartbeats starts a watch of a prefix, and returns the number of its updates without keys so far.
func countHeartbeats(ctx context.Context, co *cluster.Coordinator, prefix string) *atomic.Int64 {
	var heartbeats atomic.Int64
	req := coord.WatchRequest{Tenant: cluster.Tenant, Prefix: prefix, FromNow: true}
	go co.Engine().Watches.Watch(ctx, coord.Free{}, req, func(u coord.WatchUpdate) error {
		if len(u.Keys) == 0 {
			heartbeats.Add(1)
		}
		return nil
	})
	return &heartbeats
}

// One of two replicas has every write of its ring, but the other nodes can move its partition away without it.
func TestWatch_ConfirmsNothingWhenCutOffWithHalfOfAPartition(t *testing.T) {
	config := taggedCluster(5)
	config.ReplicationFactor = 2
	scenario{config, func(c *cluster.Cluster) {
		ctx, stop := context.WithCancel(c.Context())
		defer stop()
		connected, cutOff := c.Coordinators[0], c.Coordinators[1]
		onLargerSide := countHeartbeats(ctx, connected, "{7}/")
		onSmallerSide := countHeartbeats(ctx, cutOff, "{7}/")
		c.Until("both watches run", func() bool { return onLargerSide.Load() > 0 && onSmallerSide.Load() > 0 })

		replica := c.Node(replicaIDs(c, "{7}/k")[0])
		connected.Route(replica).Set(cluster.Rejected)
		cutOff.Metadata.Set(cluster.Rejected)
		for _, n := range c.Nodes() {
			if n != replica {
				cutOff.Route(n).Set(cluster.Rejected)
			}
		}
		before := onLargerSide.Load()
		c.Until("the larger side still confirms", func() bool { return onLargerSide.Load() > before+1 })

		c.Await(c.Remove(replica, coord.Removal{Force: true}))
		c.Put("{7}/k", "v")
		time.Sleep(coord.WatchLag)
		before = onSmallerSide.Load()
		time.Sleep(time.Minute)
		expect(c, "confirmations that the watch has missed nothing", onSmallerSide.Load()-before, 0)
	}}.run(t)
}

func TestWatch_SendsADeletionWhoseTombstoneIsCollected(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		c.Put("k", "v")
		token := currentToken(c)
		c.Put("k", "")
		c.Until("the tombstone is collected", func() bool {
			return !slices.ContainsFunc(c.Nodes(), func(n *cluster.Node) bool { return n.Head("k").Timestamp != 0 })
		})
		watchUntil(c, token, "the deletion arrives", isDeletion)
	}}.run(t)
}

func isDeletion(u coord.WatchUpdate) bool { return len(u.Keys) == 1 && !u.Keys[0].Version.HasValue() }

// A delete has reached one replica, which then loses it. A resync in between must agree with the outcome.
var resyncOutlivesFailedDelete = scenario{cluster.Config{Nodes: 4, Options: withoutHealing}, func(c *cluster.Cluster) {
	c.Put("k", "v")
	c.Converge()
	nodes := slices.DeleteFunc(c.Nodes(), func(n *cluster.Node) bool { head := n.Head("k"); return !head.Exists() })
	lonely := nodes[0]
	item := nodes[0].Contents()[0]
	item.Head.Timestamp++
	item.Head.Tombstone = true
	callDirectly(c, lonely, coord.CallApply, item.Position, coord.Version{Head: item.Head})
	mirrored := ""
	token := watchUntil(c, nil, "the resync ends", func(u coord.WatchUpdate) bool {
		for _, k := range u.Keys {
			mirrored = string(k.Version.Value)
		}
		return !u.Resync
	})
	lonely.Crash()
	outcome := c.Get("k")
	if mirrored == "v" && outcome == "" { // The delete has spread just after the resync, so the watch owes it.
		watchUntil(c, token, "the deletion arrives", isDeletion)
		return
	}
	expect(c, "value in the watch", mirrored, outcome)
}}

func TestWatch_ResyncAgreesWithFailedDelete(t *testing.T) { resyncOutlivesFailedDelete.run(t) }

// noProposals is a wrapper for Intercept. The node promises ballots, but stores no proposal.
type noProposals struct{ coord.Replica }

func (n noProposals) Do(call *coord.Call) {
	if call.Kind == coord.CallApply {
		call.Finish(coord.ErrReplicaUnavailable)
		return
	}
	n.Replica.Do(call)
}

// renewOnlyOnN3 removes the expiry of the key "k" through the second coordinator, which crashes. Only n3 stores that.
func renewOnlyOnN3(c *cluster.Cluster) {
	n1 := c.Node("n1")
	n2 := c.Node("n2")
	n1.Intercept(noProposals{n1.Store()})
	n2.Intercept(noProposals{n2.Store()})
	_, err := c.Coordinators[1].Engine().Writes.Update(c.Context(), coord.Free{}, coord.UpdateRequest{
		Tenant: cluster.Tenant, Key: "k", Update: func(coord.State, time.Time) (coord.Mutation, any) {
			return coord.Mutation{Kind: coord.MutationSet, Value: []byte("renewed")}, nil
		},
	})
	expectOutcome(c, err, coord.InDoubt)
	c.Coordinators[1].Crash()
	time.Sleep(time.Second) // A repeated proposal may still be on its way, and must be refused too.
	n1.Intercept(n1.Store())
	n2.Intercept(n2.Store())
}

// A renewal has reached only n3, which the watch cannot reach. Once the watch has sent the expiry, the renewal is void.
var expiryOutlivesFailedRenewal = scenario{cluster.Config{Options: withoutHealing}, func(c *cluster.Cluster) {
	watchFailedRenewal(c, currentToken(c))
}}

// watchFailedRenewal gets the key from a read if it has a token, and otherwise from the listing.
func watchFailedRenewal(c *cluster.Cluster, token []byte) {
	n1 := c.Node("n1")
	n3 := c.Node("n3")
	putExpiring(c, "k")
	c.Coordinators[0].Route(n3).Set(cluster.Rejected)
	renew := sync.OnceFunc(func() { renewOnlyOnN3(c) })
	watchUntil(c, token, "the expiry arrives", func(u coord.WatchUpdate) bool {
		renew()
		return len(u.Keys) > 0 && u.Keys[0].Version.Stripped
	})
	c.Coordinators[0].Route(n3).Set(cluster.Up)
	n1.Crash()
	time.Sleep(time.Second)
	expect(c, "value after the expiry", c.Get("k"), "")
}

func TestWatch_SettlesRenewalBeforeExpiry(t *testing.T) { expiryOutlivesFailedRenewal.run(t) }

func TestWatch_SettlesRenewalOfAListedValue(t *testing.T) {
	scenario{expiryOutlivesFailedRenewal.config, func(c *cluster.Cluster) { watchFailedRenewal(c, nil) }}.run(t)
}

// A node logs an expiry even if a migration or repair brings the value too late for the node's pass over its index.
func TestWatch_LateCopyIsLoggedAsExpired(t *testing.T) {
	scenario{cluster.Config{Options: withoutHealing}, func(c *cluster.Cluster) {
		n1 := c.Node("n1")
		n3 := c.Node("n3")
		write := func(key string, ttl time.Duration) {
			_, err := c.Engine().KV.Write(c.Context(), coord.Free{}, coord.WriteRequest{
				Tenant: cluster.Tenant, Key: key, Value: []byte("v"), TTL: ttl,
			})
			c.Must(err)
		}
		write("lasting", time.Hour)
		time.Sleep(time.Second)
		n3.SetReach(cluster.Rejected)
		write("k", time.Second)
		time.Sleep(10 * time.Second)
		items := n1.Contents()
		item := items[slices.IndexFunc(items, func(item coord.ScanItem) bool { return item.Position.Key == "k" })]
		at := item.Position
		done := make(received)
		req := coord.ChangesRequest{Keyspace: at.Keyspace, Limit: 10}
		end, err := coord.Ask(c.Context(), n3.Store(), coord.Header{}, req)
		c.Must(err)
		repair := &coord.Call{
			Kind: coord.CallApply, Intent: coord.IntentRepair, Keyspace: at.Keyspace, Key: at.Key, Token: at.Token,
			Version: coord.Version{Head: item.Head}, Caller: done,
		}
		n3.Store().Do(repair)
		<-done
		c.Must(repair.Err)
		req.After = end.Next
		page, err := coord.Ask(c.Context(), n3.Store(), coord.Header{}, req)
		c.Must(err)
		expect(c, "entries in the log", len(page.Changes), 1)
	}}.run(t)
}
