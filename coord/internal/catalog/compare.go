package catalog

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/topology"
)

const (
	// compareTimeout limits one background comparison of the metadata store with the storage nodes.
	compareTimeout = 30 * time.Second
	// maxSteps limits how often a comparison of the store with the nodes restarts because of concurrent changes.
	maxSteps = 20
)

// comparison collects the newest topology and tenant records that this coordinator or any storage node knows.
type comparison struct {
	known state
	// reached has the storage nodes' latest replies, with their topologies and tenant records.
	reached   []reply
	consulted coord.TopologyID // consulted identifies the last topology whose nodes were asked for a newer one.
	sought    bool             // sought is set once the configured nodes were asked for a cluster.
}

// compare exchanges the topology and the tenant records in s with the storage nodes, and restores the metadata store
// if a node or this coordinator has newer data. The result is the last exchange, which may lack a majority.
//
// Newer data on a node proves that the store has lost data only if the store is read afterwards, because
// another coordinator may just have changed both the store and the node.
func (c *Catalog) compare(ctx context.Context, s scope, p timeouts) (*round, error) {
	return c.converge(ctx, s, p, comparison{known: c.memory.recall(s)})
}

func (c *Catalog) converge(ctx context.Context, s scope, p timeouts, k comparison) (*round, error) {
	var last *round
	for range maxSteps {
		restorations := c.restorations.Load()
		stored, err := c.load(ctx, s)
		if err != nil {
			return nil, err
		}

		foreign := k.known.topology.ID().Foreign(stored.topology.ID())
		switch lost := foreign || k.known.ahead(&stored); {
		case stored.topology.Version == 0 && k.known.topology.Version == 0 && !k.sought && c.leads.any():
			// An empty store proves no new cluster: the nodes may belong to one whose store was lost.
			err = c.seek(ctx, p, &k)
		case stored.topology.Version == 0 && k.known.topology.Version > 0:
			// The address of the store may be a mistake, so only Recover may fill it.
			c.memory.remember(&k.known.topology)
			return nil, c.fenceOff(ctx, "it is empty;")
		case otherStore(&k.known.topology, &stored.topology) && k.known.topology.ID().After(stored.topology.ID()):
			return nil, c.fenceOff(ctx, replacedStore)
		case lost && s.since != nil:
			return nil, errNoBaseline
		case lost && !s.all:
			// A store that has lost one record may have lost others, so all are compared before it is restored.
			err = c.escalate(ctx, p, k, restorations)
			k = comparison{known: c.memory.recall(s)}
		case foreign && len(k.known.tenants) == 0 && !k.sought && c.fence.open():
			// The metadata store holds another cluster. Its topology is adopted, as the former cluster had no tenants.
			k.known.topology = stored.topology
		case foreign:
			c.memory.remember(&k.known.topology)
			reason := fmt.Sprintf("it holds cluster %s, not %s;", stored.topology.Cluster, k.known.topology.Cluster)
			return nil, c.fenceOff(ctx, reason)
		case lost && k.consulted != k.known.topology.ID():
			// The nodes may know more than this coordinator. A store that was restored without that could issue an
			// epoch a second time.
			err = c.consultMajority(ctx, p, &k, &stored)
		case lost:
			_, err = c.restore(ctx, k.restoration(&stored), &stored)
		case last != nil && last.stored.topology.ID() == stored.topology.ID():
			// The stored topology has not changed since the last exchange with the nodes,
			// so that exchange is the result.
			return c.accept(last), nil
		default:
			if last, err = c.copies.exchange(ctx, s, stored, p); err != nil {
				return nil, err
			}
			epoch, disputed := k.absorb(last)
			needsAll := disputed || len(last.contested) > 0 || slices.ContainsFunc(last.replies, lacksBaseline)
			if s.since != nil && needsAll {
				return nil, errNoBaseline
			}
			if disputed {
				err = c.arbitrate(ctx, k, last, epoch)
				last = nil
			} else if len(last.overruling) > 0 {
				err = c.overrule(ctx, &k, last)
				last = nil
			} else if !k.known.ahead(&stored) {
				return c.accept(last), nil
			}
		}

		// A conflict means that another coordinator has changed the store, which the next step reads again.
		if err != nil && !errors.Is(err, coord.ErrMigrationConflict) {
			return nil, err
		}
	}
	return nil, fmt.Errorf("%w: the catalog changed %d times while it was compared",
		coord.ErrMetadataUnavailable, maxSteps)
}

// accept records an exchange in which no node had anything newer than the metadata store, and returns r.
func (c *Catalog) accept(r *round) *round {
	c.memory.note(r)
	c.fence.reason.Store(nil)
	if r.stored.topology.Version > 0 {
		c.leads.awaited.Store(nil)
	}
	return r
}

// escalate compares all tenant records with the nodes, after a narrower check has shown that the metadata store has
// lost data. Many requests may notice the loss at once, so escalate does nothing if the store was restored meanwhile.
func (c *Catalog) escalate(ctx context.Context, p timeouts, part comparison, restorations uint64) error {
	// Run goes on restoring the metadata store even if this request gives up. The store's log may not show the loss.
	c.memory.forgetBaseline()
	c.Compare()
	select {
	case c.escalation <- struct{}{}:
		defer func() { <-c.escalation }()
	case <-ctx.Done():
		return fmt.Errorf("%w: it is being restored from the storage nodes: %w",
			coord.ErrMetadataUnavailable, ctx.Err())
	}
	if c.restorations.Load() != restorations {
		return nil
	}
	k := comparison{known: c.memory.recall(everything), reached: part.reached, sought: part.sought}
	k.known.merge(&part.known)
	_, err := c.converge(ctx, everything, p, k)
	return err
}

// consult asks the nodes of the newest known topology before that topology is written back to the metadata store.
// The write gives the topology a higher version, which would hide a later topology that only the nodes have.
func (c *Catalog) consult(ctx context.Context, p timeouts, k *comparison, stored *state) (*round, error) {
	k.known.merge(stored)
	k.consulted = k.known.topology.ID()
	r, err := c.copies.exchange(ctx, everything, k.known.clone(), p)
	if err == nil {
		k.absorb(r) // Two rings that claim one epoch are dealt with later, after the metadata store is restored.
	}
	return r, err
}

// consultMajority is like consult, but fails with ErrDiverged if the nodes that respond may all lack an acknowledged
// change. Only an operator may accept that.
func (c *Catalog) consultMajority(ctx context.Context, p timeouts, k *comparison, stored *state) error {
	r, err := c.consult(ctx, p, k, stored)
	if err != nil {
		return err
	}
	if err := c.askAtStoredAddresses(ctx, p, r, stored); err != nil {
		return err
	}
	k.absorb(r)
	if k.known.topology.ID() != k.consulted {
		return nil // The nodes of the newer topology are asked next.
	}
	if have, need := r.count(&k.known.topology, true, answered); have < need {
		return c.memory.diverge(fmt.Errorf("%w: it has gone back in time, and only %d of the %d storage nodes that "+
			"are needed to restore it respond; start the nodes that are down, or name those that are left in: "+
			"coordinator recover HOST:PORT", coord.ErrDiverged, have, need))
	}
	return nil
}

// askAtStoredAddresses completes r with the silent nodes that respond at another address, which the metadata store has.
// A node that has moved tells only the store, so even a store that has lost data can have the right address.
func (c *Catalog) askAtStoredAddresses(ctx context.Context, p timeouts, r *round, stored *state) error {
	mayHaveMoved := func(silent reply) bool {
		n := stored.topology.Node(silent.node.ID)
		return !answered(&silent) && n != nil && n.UUID == silent.node.UUID && n.Address() != silent.node.Address()
	}
	if !slices.ContainsFunc(r.replies, mayHaveMoved) {
		return nil
	}
	again, err := c.copies.exchange(ctx, everything, stored.clone(), p)
	if err != nil {
		return err
	}
	for _, found := range again.replies {
		i := slices.IndexFunc(r.replies, func(first reply) bool { return first.node.ID == found.node.ID })
		if i >= 0 && mayHaveMoved(r.replies[i]) && answered(&found) {
			r.replies[i] = found
		}
	}
	return nil
}

// answered reports whether a node has said which topology it has.
func answered(r *reply) bool { return r.err == nil || errors.Is(r.err, coord.ErrFenced) }

// absorb adds the nodes' replies in r to k.known. The metadata store's epoch is disputed if two different rings have
// that epoch, or if a node has seen a higher epoch without a topology. epoch is then the highest epoch of any node.
func (k *comparison) absorb(r *round) (epoch uint64, disputed bool) {
	k.reached = r.replies
	for _, reply := range r.replies {
		k.known.learnAll(reply.tenants)
		epoch = max(epoch, reply.Epoch)
	}
	newest, conflict := newestOf(r.candidates(&k.known))
	if newest.Epoch == r.stored.topology.Epoch && (conflict || epoch > newest.Epoch) {
		return epoch, true
	}
	k.known.topology = *newest // The newest topology determines which storage nodes are asked next.
	return 0, false
}

// candidates returns the topologies of the store, of this coordinator and of the nodes.
func (r *round) candidates(known *state) []*coord.Topology {
	all := []*coord.Topology{&r.stored.topology, &known.topology}
	for _, reply := range r.replies {
		if reply.topology != nil {
			all = append(all, reply.topology)
		}
	}
	return all
}

// arbitrate decides when the metadata store and the nodes disagree about an epoch's ring: the ring that a majority
// holds is issued again, above the given epoch. Without such a ring, arbitrate fails with ErrDiverged, unless the
// store has changed since r began, which may explain the nodes' epoch.
func (c *Catalog) arbitrate(ctx context.Context, k comparison, r *round, epoch uint64) error {
	stored := &r.stored.topology
	if winner := k.winner(r); winner != nil && otherStore(winner, stored) {
		return c.fenceOff(ctx, replacedStore)
	} else if winner != nil {
		k.known.topology = topology.Reissued(winner, epoch)
		_, err := c.restore(ctx, k.restoration(&r.stored), &r.stored)
		return err
	}
	if now, err := c.guard.Topology(ctx); err != nil || now.Version != stored.Version {
		return err
	}
	return c.memory.diverge(fmt.Errorf("%w: it has epoch %d, the nodes have seen another ring at epoch %d, "+
		"and no majority confirms either;"+
		" start the nodes that are down, or name those with the right ring in: coordinator recover HOST:PORT",
		coord.ErrDiverged, stored.Epoch, epoch))
}

// winner returns the newest topology with the ring that a majority holds at the epoch of r, or nil.
func (k *comparison) winner(r *round) *coord.Topology {
	candidates := r.candidates(&k.known)
	for _, t := range candidates {
		ring := t.ID()
		have, need := r.count(t, true, func(r *reply) bool {
			return answered(r) && r.TopologyID.Epoch == ring.Epoch && !r.TopologyID.Conflicts(ring)
		})
		if t.Epoch == r.stored.topology.Epoch && have >= max(need, 1) {
			newest, _ := newestOf(slices.DeleteFunc(candidates, func(o *coord.Topology) bool {
				return o.ID().Conflicts(ring)
			}))
			return newest
		}
	}
	return nil
}

// newestOf returns the newest topology, and whether another candidate has a different ring at the same epoch.
func newestOf(candidates []*coord.Topology) (newest *coord.Topology, conflict bool) {
	ids := make([]coord.TopologyID, len(candidates))
	at := 0
	for i, t := range candidates {
		ids[i] = t.ID()
		if ids[i].After(ids[at]) {
			at = i
		}
	}
	return candidates[at], slices.ContainsFunc(ids, ids[at].Conflicts)
}

// restoration returns the write that updates the metadata store (stored) to the newest known data (k.known).
func (k *comparison) restoration(stored *state) coord.Restoration {
	t := &k.known.topology
	if old := stored.topology.ID(); !t.ID().After(old) && !t.ID().Foreign(old) {
		t = &stored.topology
	}
	next := topology.Restored(t, max(stored.topology.Version, k.known.topology.Version))
	for _, r := range k.reached {
		// A node that has moved tells only the metadata store its new address, so the address that just worked is kept.
		if n := next.Node(r.NodeID); n != nil && n.UUID == r.UUID {
			n.Host = r.node.Host
			n.Port = r.node.Port
		}
	}
	for _, m := range next.Migrations {
		// The topology may show a new replication factor that the tenant's record lacks,
		// so the record is updated to match.
		k.known.learn(stored.tenants[m.Tenant])
		k.known.learn(resized(k.known.tenants[m.Tenant], &m))
	}
	return coord.Restoration{Replaces: stored.topology.Version, Topology: next, Tenants: k.known.beyond(stored)}
}

// restore writes the lost topology and tenant records back to the metadata store, and calls Options.Restored.
func (c *Catalog) restore(ctx context.Context, r coord.Restoration, stored *state) (coord.Recovery, error) {
	if err := c.fence.Restore(ctx, r); err != nil {
		return coord.Recovery{}, err
	}
	c.restorations.Add(1)
	c.memory.distrust()
	done := summary(&r, stored)
	c.options.Restored(done)
	return done, nil
}

func summary(r *coord.Restoration, stored *state) coord.Recovery {
	s := coord.Recovery{
		Cluster: r.Topology.Cluster, StoredEpoch: stored.topology.Epoch, Epoch: r.Topology.Epoch, Needed: true,
	}
	for _, record := range r.Tenants {
		if _, ok := record.Revocation(); ok {
			continue
		}
		if record.Deleted {
			s.Deletions++
		} else {
			s.Tenants++
		}
	}
	return s
}
