package cluster_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
)

var errEnough = errors.New("the test has seen enough")

// watchUntil watches from a token until enough returns true, and returns the last token.
func watchUntil(c *cluster.Cluster, token []byte, what string, enough func(coord.WatchUpdate) bool) []byte {
	ctx, cancel := context.WithTimeout(c.Context(), time.Minute)
	defer cancel()
	err := c.Engine().Watches.Watch(ctx, coord.WatchRequest{Tenant: cluster.Tenant, Token: token}, func(u coord.WatchUpdate) error {
		if token = u.Token; enough(u) {
			return errEnough
		}
		return nil
	})
	if !errors.Is(err, errEnough) {
		c.Fatalf("watch until %s: %v", what, err)
	}
	return token
}

func currentToken(c *cluster.Cluster) []byte {
	return watchUntil(c, nil, "it has a token", func(u coord.WatchUpdate) bool { return u.Token != nil })
}

var watchSeesUpdates = scenario{cluster.Config{}, func(c *cluster.Cluster) {
	token := currentToken(c)
	_, err := c.Engine().Transactions.Update(c.Context(), coord.UpdateRequest{Tenant: cluster.Tenant, Key: "k", Update: func(coord.State, time.Time) (coord.Mutation, any) {
		return coord.Mutation{Kind: coord.MutationSet, Value: []byte("v")}, nil
	}})
	c.Must(err)
	watchUntil(c, token, "the update arrives", func(u coord.WatchUpdate) bool { return len(u.Keys) > 0 })
	expect(c, "resyncs", c.Engine().Counters().WatchResyncs, 0)
}}

func TestWatchSeesConditionalUpdates(t *testing.T) { watchSeesUpdates.run(t) }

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

func TestWatchResumesAtAnotherCoordinator(t *testing.T) { tokenCoversOnlySentChanges.run(t) }

var watchResyncsAfterGap = scenario{cluster.Config{}, func(c *cluster.Cluster) {
	token := currentToken(c)
	c.Put("k", "v")
	for _, n := range c.Nodes() {
		n.LoseDisk()
		c.Await(c.Add(n))
	}
	c.Refresh()
	watchUntil(c, token, "a resync sends the key", func(u coord.WatchUpdate) bool { return u.Resync && len(u.Keys) > 0 })
}}

func TestWatchResyncsAfterChangeLogsAreLost(t *testing.T) { watchResyncsAfterGap.run(t) }

// lostVersion is a wrapper for Intercept. It reports changes of the key "trigger" as a high version
// of "k", like a node that has logged such a version and then ceased to be a replica.
type lostVersion struct{ coord.Replica }

func (l lostVersion) Changes(ctx context.Context, req coord.ChangesRequest) (coord.ChangesPage, error) {
	page, err := l.Replica.Changes(ctx, req)
	for i := range page.Changes {
		if change := &page.Changes[i]; change.Key == "trigger" {
			change.Key = "k"
			change.Version.Timestamp += int64(time.Minute)
		}
	}
	return page, err
}

// A version is committed after a watch has given up on finding a higher one.
var watchSeesLateCommit = scenario{cluster.Config{}, func(c *cluster.Cluster) {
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

func TestWatchSeesCommitBelowLostVersion(t *testing.T) { watchSeesLateCommit.run(t) }

// A delete has reached one replica, which then loses it. A resync in between must agree with the outcome.
var resyncOutlivesFailedDelete = scenario{cluster.Config{Nodes: 4, Options: withoutHealing}, func(c *cluster.Cluster) {
	c.Put("k", "v")
	c.Converge()
	nodes := slices.DeleteFunc(c.Nodes(), func(n *cluster.Node) bool { head := n.Head("k"); return !head.Exists() })
	lonely, item := nodes[0], nodes[0].Contents()[0]
	item.Head.Timestamp++
	item.Head.Tombstone = true
	callDirectly(c, lonely, coord.CallApply, item.Position, coord.Version{Head: item.Head})
	mirrored := ""
	watchUntil(c, nil, "the resync ends", func(u coord.WatchUpdate) bool {
		for _, k := range u.Keys {
			mirrored = string(k.Version.Value)
		}
		return !u.Resync
	})
	lonely.Crash()
	expect(c, "value in the watch", mirrored, c.Get("k"))
}}

func TestResyncAgreesWithFailedDelete(t *testing.T) { resyncOutlivesFailedDelete.run(t) }
