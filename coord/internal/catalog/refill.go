package catalog

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"sync"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/coord/internal/topology"
)

const (
	// identityName names the checkpoint with the identity of a store that has no topology of the cluster yet, and the
	// lease under which that identity is chosen.
	identityName = "store identity"
	identityTTL  = 5 * time.Second
	// rivalWait is how long a coordinator without a predecessor waits between noting the cluster's store and replacing
	// that store. Coordinators that start together thus note the same store, and only one of their stores succeeds.
	rivalWait = time.Second
)

// predecessor is the only store that this coordinator replaces without an operator: the store that the coordinator has
// used last, or else the first store that the coordinator has heard of. If the cluster has moved on from that store,
// another coordinator has filled another empty store, and that store stays.
type predecessor struct {
	mu             sync.Mutex
	cluster, store string
	used           bool      // used is set once this process has worked with a store of the cluster.
	notBefore      time.Time // notBefore is the earliest time for the replacement.
}

func (p *predecessor) set(t *coord.Topology, used bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.cluster, p.store, p.used = t.Cluster, t.Store, used && t.Version > 0
}

// get returns the predecessor, which becomes the store of t if the coordinator knows no store of t's cluster.
func (p *predecessor) get(t *coord.Topology) (store string, used bool, wait time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.cluster != t.Cluster || p.store == "" && t.Store != "" {
		if !p.used { // A store that was used is not empty, but a dump from before cluster version 2.
			p.notBefore = time.Now().Add(rivalWait)
		}
		p.cluster, p.store, p.used = t.Cluster, t.Store, false
	}
	return p.store, p.used, time.Until(p.notBefore)
}

// refills reports whether writing known into the metadata store would make that store the cluster's. Before cluster
// version 2 stores have no identity, and an empty store at the address that this process has used counts as the same.
func (c *Catalog) refills(known, stored *coord.Topology) bool {
	if known.Store != "" {
		return known.Store != stored.Store && (known.Stamp().After(stored.Stamp()) || known.Stamp().Foreign(stored.Stamp()))
	}
	_, used, _ := c.former.get(known)
	return stored.Version == 0 && !used
}

// refill takes one step towards making an empty metadata store the cluster's. The store's identity first goes to a
// majority of the nodes, in a new epoch. A node accepts one topology for each epoch, so at most one of several rivals
// succeeds. Only then is the store filled, so a store that has lost, or whose coordinator has died, stays empty.
func (c *Catalog) refill(ctx context.Context, k *comparison, stored *state) error {
	former, _, wait := c.former.get(&k.known.topology)
	agreed := k.winner(k.consultation, false)
	if agreed == nil {
		k.consulted = coord.TopologyStamp{}
		return c.fenceOff(ctx, "it is empty, and is filled as soon as a majority of the storage nodes responds with one topology; start the nodes that are down, or")
	}
	id, err := c.identity(ctx)
	switch {
	case err != nil:
		return err
	case agreed.Store == id:
		k.known.topology = *agreed
		_, err = c.restore(ctx, k.restoration(stored), stored)
		return err
	case agreed.Store == "":
		c.memory.remember(agreed)
		return c.fenceOff(ctx, "it is empty, and before cluster version 2 a former store cannot be fenced; stop the coordinators of any other store, and")
	case agreed.Store != former:
		c.memory.remember(agreed)
		return c.fenceOff(ctx, replacedStore)
	case wait > 0:
		k.consulted = coord.TopologyStamp{} // The nodes are asked again after the wait.
		backoff.Sleep(ctx, wait)
		return nil
	}
	epoch, disputed := k.absorb(k.consultation)
	if k.known.topology = topology.Reissued(agreed, epoch); !disputed {
		k.known.topology.TenantsEpoch = agreed.TenantsEpoch // No ring is replaced, so cached tenants stay valid.
	}
	k.known.topology.Store = id // The next consultation sends this topology to the nodes.
	return nil
}

// identity returns the identity of a store whose topology has none, and chooses one at the first call.
func (c *Catalog) identity(ctx context.Context) (string, error) {
	for id := rand.Text(); ; {
		held, err := c.guard.AcquireLease(ctx, identityName, id, identityTTL)
		saved, failure := c.guard.Checkpoint(ctx, identityName)
		switch err = cmp.Or(err, failure); {
		case err != nil || saved != nil:
			return string(saved), err
		case held:
			return id, c.guard.SaveCheckpoint(ctx, identityName, []byte(id))
		case !backoff.Sleep(ctx, retryMin):
			return "", fmt.Errorf("%w: another coordinator is giving it an identity: %w", coord.ErrMetadataUnavailable, ctx.Err())
		}
	}
}
