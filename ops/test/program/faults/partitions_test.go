//go:build ci || soak

package faults

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/ring"
	"github.com/pairdb/coordinator/rpc/client"
)

// partitioned reports whether the cluster has seven machines, a tenant for each partition rule, and a backup job.
func partitioned() bool { return *faultsShape == "partitioned" }

// rules are the partition rules. The seed selects that of the tenant "default", which gets most of the load.
var rules = []ring.PartitionRule{ring.ByKey, ring.ByTag, ring.ByTenant}

// neighbour is a tenant with another partition rule than "default". One worker makes transfers in it.
type neighbour struct {
	id        string
	client    *client.Client
	limited   bool // limited is set if the tenant has a rate, which its worker tries to exceed.
	transfers int
	first     time.Time // first is when the first transfer was acknowledged.
}

// addNeighbours creates a tenant with three replicas, and one with five. The second has limits.
func (r *round) addNeighbours() {
	for _, rule := range rules {
		if rule != r.placement.Rule {
			id := fmt.Sprint("by-", rule)
			replicas := []string{"3", "5"}[len(r.neighbours)]
			r.cluster.Run("tenant", "create", id, "-rf", replicas, "-partition-by", rule.String())
			c := r.cluster.All().Client(client.Options{Tenant: id})
			r.neighbours = append(r.neighbours, &neighbour{id: id, client: c})
		}
	}
	r.neighbours[1].limited = true
	r.cluster.Run("tenant", "set-limits", r.neighbours[1].id,
		"-operations", "1", "-bytes", "100000", "-concurrency", "4", "-stored-bytes", "100000000")
	if r.placement.Rule == ring.ByTenant {
		r.pad("by-key") // The records of "default" are on only some of the machines.
	}
}

func (n *neighbour) transfer(rng *rand.Rand) {
	order := rng.Perm(accounts)
	amount := 1 + rng.Int64N(1000)
	_, err := n.client.Commit(context.Background(), client.TransactRequest{Then: []client.Step{
		{Kind: client.StepIncrement, Key: account(order[0]), Delta: -amount},
		{Kind: client.StepIncrement, Key: account(order[1]), Delta: amount},
	}})
	if err == nil {
		n.transfers++
		n.first = cmp.Or(n.first, time.Now())
	}
}

func (r *round) judgeNeighbours() {
	for _, n := range r.neighbours {
		harness.Eventually(r.t, harness.StartTimeout, func() error { return r.audit(caller{operations: n.client}) })
		r.t.Logf("%d transfers in the tenant %s", n.transfers, n.id)
		if n.transfers == 0 {
			r.t.Errorf("no transfer has succeeded in the tenant %s", n.id)
		}
	}
}

// lacksQuorum reports whether too many replicas of a key that an operation needs are among the nodes that are down.
func (r *round) lacksQuorum(f failure, down []*server) bool {
	spare := (r.placement.ReplicationFactor - 1) / 2
	if len(down) <= spare {
		return false
	}
	lost := func(token ring.Token) bool {
		replicas := r.placement.Replicas(token)
		elsewhere := func(s *server) bool { return !slices.Contains(replicas, s.name) }
		return len(slices.DeleteFunc(slices.Clone(down), elsewhere)) > spare
	}
	if f.key != "" && !f.keyed {
		return lost(r.placement.Token(f.key))
	}

	span, within := r.placement.Span(f.key + f.prefix)
	if !within {
		return true // A scan needs the whole ring, and the record of a write or a transaction can be anywhere.
	}
	return slices.ContainsFunc(r.placement.Ring.Pieces(span), func(piece ring.Span) bool { return lost(piece.First) })
}

// Of the ten pairs of five nodes, only three take the quorum from a key or a partition.
func TestOnlyReplicasExcuseFailures(t *testing.T) {
	var nodes []ring.Node
	for i := range 5 {
		nodes = append(nodes, ring.Node{ID: fmt.Sprint("storage-", i), VirtualNodes: 16})
	}
	r := &round{placement: harness.Placement{Ring: must.Value(ring.New(nodes))(t), ReplicationFactor: 3}}
	for _, c := range []struct {
		rule    ring.PartitionRule
		failure failure
		want    int
	}{
		{ring.ByKey, failure{key: "{1}a"}, 3},
		{ring.ByKey, failure{key: "{1}a", keyed: true}, 10},
		{ring.ByTag, failure{key: "{1}a", keyed: true}, 3},
		{ring.ByTag, failure{prefix: "a{1}"}, 3},
		{ring.ByTag, failure{prefix: "a"}, 10},
		{ring.ByTag, failure{what: "transfer"}, 10},
		{ring.ByTenant, failure{what: "transfer"}, 3},
	} {
		r.placement.Rule = c.rule
		got := 0
		for i, a := range nodes {
			for _, b := range nodes[:i] {
				if r.lacksQuorum(c.failure, []*server{{name: a.ID}, {name: b.ID}}) {
					got++
				}
			}
		}
		if got != c.want {
			t.Errorf("by %v, %d pairs excuse %+v, want %d", c.rule, got, c.failure, c.want)
		}
	}
}
