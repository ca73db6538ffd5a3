package catalog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/pairdb/coordinator/coord"
)

// leads are what a coordinator knows about the storage nodes apart from the metadata store.
type leads struct {
	copies    *copies
	ownership Ownership
	seeds     []coord.StorageNode
	last      coord.Topology
	// awaited is the coord.ErrNotFounded of the latest search for a cluster, or nil.
	awaited atomic.Pointer[error]
}

func (l *leads) any() bool { return len(l.seeds)+len(l.last.Nodes) > 0 }

// vacancy asks the seeds and the nodes of the last topology, and reports whether any belongs to a cluster. Otherwise
// the error is a coord.ErrNotFounded that names the nodes which have not responded, or nil.
func (l *leads) vacancy(ctx context.Context, p timeouts) (taken bool, err error) {
	defer l.awaited.Store(&err)
	ctx, cancel := context.WithTimeout(ctx, p.majority)
	defer cancel()

	nodes := slices.Clone(l.seeds)
	for _, n := range l.last.Nodes {
		if !slices.ContainsFunc(l.seeds, sameAddress(n)) {
			n.UUID = "" // A node with a new disk is not silent.
			nodes = append(nodes, n)
		}
	}

	replies := l.copies.readNodes(ctx, nodes, everything, func(r reply) {
		if r.belongs() {
			cancel()
		}
	})
	if slices.ContainsFunc(replies, reply.belongs) {
		return true, nil
	}

	var silent []string
	var advice string
	for i, r := range replies {
		if r.err != nil {
			silent = append(silent, r.node.ID+" at "+r.node.Address())
			err = r.err
			if i >= len(l.seeds) {
				advice = "; if the former cluster is gone for good, delete topology.json in data_dir and restart"
			}
		}
	}
	if err != nil {
		err = fmt.Errorf("%w: waiting for %s, because a silent node may belong to a cluster (%v)%s",
			coord.ErrNotFounded, strings.Join(silent, ", "), err, advice)
	}
	return false, err
}

// belongs reports whether a node holds a cluster. Even one without tenants must not be replaced by a new one, because
// its store may still be in use.
func (r reply) belongs() bool { return r.topology != nil }

// seek looks for a cluster that an empty metadata store may have lost, and adds that cluster's topology to k.
func (c *Catalog) seek(ctx context.Context, p timeouts, k *comparison) error {
	k.sought = true
	if taken, _ := c.leads.vacancy(ctx, p); !taken {
		return nil
	}
	t, err := c.leads.discover(ctx)
	if err != nil {
		// Another coordinator may be founding the cluster in this store, and may have reached only the first node.
		if now, down := c.guard.Topology(ctx); down != nil || now.Version > 0 {
			return down
		}
	}
	if errors.Is(err, coord.ErrWrongCluster) {
		return err
	}
	if err != nil && !errors.Is(err, coord.ErrClusterVersion) {
		return c.fenceOff(ctx, fmt.Sprintf("it is empty, and the configured nodes confirm no cluster (%v);", err))
	}
	k.known.topology = t
	return c.guard.note(err)
}

// checkFounding returns nil if the metadata store may get its first topology.
func (l *leads) checkFounding(ctx context.Context) error {
	taken, err := l.vacancy(ctx, decisive)
	if taken {
		return fmt.Errorf("%w: the storage nodes belong to a cluster by now", coord.ErrMigrationConflict)
	}
	return err
}

// checkFounded returns a coord.ErrNotFounded if the stored topology is empty although nodes are known. Such a store
// proves nothing, because a node that is silent now may soon show a cluster.
func (l *leads) checkFounded(stored *coord.Topology) error {
	if stored.Version > 0 || !l.any() {
		return nil
	}
	return cmp.Or(errorIn(&l.awaited), coord.ErrNotFounded)
}

// loadEmpty is Load for an empty metadata store. A coordinator that can use neither the store nor the nodes still
// starts, without a topology, because the remedy, Recover, needs a running coordinator.
func (c *Catalog) loadEmpty(ctx context.Context) (coord.Topology, error) {
	ctx, cancel := context.WithTimeout(ctx, compareTimeout)
	defer cancel()
	r, err := c.compare(ctx, everything, decisive)
	switch {
	case err == nil:
		return r.stored.topology, nil
	case errors.Is(err, coord.ErrFenced), errors.Is(err, coord.ErrDiverged):
		_, _ = c.fromNodes(ctx, onlyTopology, brief) // Reader.Follow asks again if too few nodes respond.
		return c.memory.recall(onlyTopology).topology, nil
	}
	return coord.Topology{}, err
}
