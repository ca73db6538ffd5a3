package catalog

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/topology"
)

// patience says how long a round waits for nodes.
type patience struct {
	majority   time.Duration // for a majority of the members
	stragglers time.Duration // for the others, after that
}

var (
	// brief is for requests that go on without a majority.
	brief = patience{500 * time.Millisecond, 20 * time.Millisecond}
	// decisive is for changes, which fail without one.
	decisive = patience{3 * time.Second, 100 * time.Millisecond}
	thorough = patience{5 * time.Second, time.Second}
)

// round is one exchange of a state with all registered nodes.
type round struct {
	scope   scope
	stored  state
	replies []reply
}

// reply is what one node knows. It may know something even if it has failed later on.
type reply struct {
	node coord.StorageNode
	err  error // nil: it holds the round's state, or something later or conflicting
	coord.CatalogResponse
	topology *coord.Topology // unless it is that of the round, or older
	tenants  map[string]coord.TenantRecord
}

// exchange reads the copies of all nodes of a state's topology, and gives them what they lack.
func (c *Catalog) exchange(ctx context.Context, s scope, stored state, p patience) (*round, error) {
	o, err := newOffer(s, &stored)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, p.majority)
	defer cancel()
	nodes := stored.topology.Nodes
	replies := make(chan reply, len(nodes))
	for _, n := range nodes {
		go func() {
			r := reply{node: n}
			r.err = o.make(ctx, &r, c.call)
			replies <- r
		}()
	}
	r := &round{scope: s, stored: stored}
	var cutoff *time.Timer
	for range nodes {
		r.replies = append(r.replies, <-replies)
		if have, need := r.count(&stored.topology, false, succeeded); cutoff == nil && have >= need {
			cutoff = time.AfterFunc(p.stragglers, cancel)
			defer cutoff.Stop()
		}
	}
	return r, c.guard.note(nil)
}

func succeeded(r *reply) bool { return r.err == nil }

// count returns how many members of t have a reply that counts, and how many must. That is a
// majority, or all that are left if too many are lost. A decision forRing must not block
// a recovery or a bootstrap: it treats members that were never reached as lost, and needs one
// reply if an operator has accepted the loss of data.
func (r *round) count(t *coord.Topology, forRing bool, counts func(*reply) bool) (have, need int) {
	voters, need := map[string]bool{}, coord.Majority(t.Members())
	for _, n := range t.Nodes {
		if n.Status != coord.NodeInactive && (n.UUID != "" || !forRing) {
			voters[n.ID] = true
		}
	}
	topology.Unfinished(t, func(m *coord.Migration) bool {
		if topology.Lost(m, m.Node) {
			delete(voters, m.Node)
		}
		if m.AcceptLoss && forRing {
			need = 1
		}
		return false
	})
	for i := range r.replies {
		if voters[r.replies[i].node.ID] && counts(&r.replies[i]) {
			have++
		}
	}
	return have, min(need, len(voters))
}

// majority returns a *coord.QuorumError unless enough members of t have replied.
func (r *round) majority(t *coord.Topology, forRing bool) error {
	have, need := r.count(t, forRing, succeeded)
	if have >= need {
		return nil
	}
	return r.shortfall(have, need)
}

func (r *round) shortfall(have, need int) error {
	failed := &coord.QuorumError{Phase: "compare the catalog with the storage nodes", Level: coord.Quorum, Have: have, Need: need}
	for _, reply := range r.replies {
		if reply.err != nil {
			failed.Replicas = append(failed.Replicas, coord.ReplicaError{Node: reply.node.ID, Err: reply.err})
		}
	}
	return failed
}

// unrecorded returns the sorted keyspaces on the nodes that the store has no record of.
func (r *round) unrecorded() (keyspaces []string) {
	for _, reply := range r.replies {
		for _, keyspace := range reply.Unrecorded {
			if !r.stored.tenants[coord.TenantOfKeyspace(keyspace)].Covers(keyspace) {
				keyspaces = append(keyspaces, keyspace)
			}
		}
	}
	slices.Sort(keyspaces)
	return slices.Compact(keyspaces)
}

// offer is a state, prepared for many nodes.
type offer struct {
	scope    scope
	state    *state
	stamp    coord.TopologyStamp
	encoded  []byte
	checksum uint64
}

func newOffer(s scope, stored *state) (o offer, err error) {
	o = offer{scope: s, state: stored, stamp: stored.topology.Stamp()}
	for _, r := range stored.tenants {
		o.checksum ^= r.Checksum()
	}
	o.encoded, err = stored.topology.Encode()
	return o, err
}

type caller = func(context.Context, coord.StorageNode, coord.CatalogRequest) (coord.CatalogResponse, error)

// make reads the copy of a reply's node, and then sends what it lacks. That takes one call
// if they are equal.
func (o *offer) make(ctx context.Context, r *reply, call caller) error {
	if err := o.read(ctx, r, call); err != nil {
		return err
	}
	var lacking []coord.TenantRecord
	for id, record := range o.state.tenants {
		if held := r.tenants[id]; held != record && !held.After(record) {
			lacking = append(lacking, record)
		}
	}
	for behind := o.stamp.After(r.Stamp); behind || len(lacking) > 0; behind = false {
		n := min(len(lacking), coord.MaxCatalogPage)
		req := coord.CatalogRequest{Tenants: lacking[:n]}
		if lacking = lacking[n:]; behind {
			req.Topology = o.encoded
		}
		if err := o.send(ctx, r, call, req); err != nil {
			return err
		}
	}
	return nil
}

// read fills a reply with its node's copy.
func (o *offer) read(ctx context.Context, r *reply, call caller) (err error) {
	if o.scope.tenant == "" {
		if err := o.send(ctx, r, call, coord.CatalogRequest{}); err != nil {
			return err
		}
		if o.scope.all && r.Checksum == o.checksum {
			r.tenants = o.state.tenants
			return nil
		}
	}
	r.tenants, err = o.scope.list(ctx, func(ctx context.Context, from string, limit int) ([]coord.TenantRecord, error) {
		if err := o.send(ctx, r, call, coord.CatalogRequest{From: from, Limit: limit}); err != nil {
			return nil, err
		}
		return r.Tenants, nil
	})
	return err
}

// send makes one call, and puts the response into the reply. A node of another cluster fails.
func (o *offer) send(ctx context.Context, r *reply, call caller, req coord.CatalogRequest) error {
	req.NodeID, req.UUID, req.Stamp = r.node.ID, r.node.UUID, o.stamp
	resp, err := call(ctx, r.node, req)
	if err != nil {
		return err
	}
	if resp.Stamp.Foreign(o.stamp) {
		return topology.ForeignNodeError(r.node, resp.Stamp.Cluster)
	}
	if len(resp.Topology) > 0 {
		t, err := coord.DecodeTopology(resp.Topology)
		if err != nil {
			return fmt.Errorf("storage node %s: %w", r.node.ID, err)
		}
		r.topology = &t
	}
	r.CatalogResponse = resp
	return nil
}
