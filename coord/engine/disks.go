package engine

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/mutant"
)

// A storage node may start with an older copy of its disk: a snapshot, or the
// backup of a machine. It then lacks writes that it has acknowledged, and may
// hold values that were deleted everywhere and whose tombstones were collected.
//
// Such a disk is recognised by its generation. The leader raises the generation
// of every node that has stored something in the last minute, and of the nodes
// involved before tombstones are collected. It records the new generations in
// the topology. Every call states the generation that is known of the node's
// disk, and a node with a lower one refuses the call.
//
// The node is then treated like one with an empty disk: its disk is cleared and
// rebuilt from the other replicas. If these are not enough, nothing is cleared,
// and an operator decides (see AcceptOlder).

// disk is what a coordinator knows about the disk of a node.
type disk struct {
	known    atomic.Uint64                        // its greatest known generation
	older    atomic.Pointer[coord.OlderDiskError] // set while it is an older copy
	compared atomic.Uint64                        // incarnation of the node in which it was compared last; 0: must be compared
	raisedIn atomic.Uint64                        // incarnation of the node in which it was raised last
	raisedAt atomic.Int64                         // instant
}

// generation returns the greatest known generation.
func (d *disk) generation() uint64 {
	if mutant.Planted == mutant.OlderDiskVotes {
		return 0
	}
	return d.known.Load()
}

// know records a generation that the disk has, or had.
func (d *disk) know(generation uint64) {
	if d.rise(generation) {
		d.compared.Store(0)
	}
}

func (d *disk) rise(generation uint64) bool {
	for {
		known := d.known.Load()
		if generation <= known {
			return false
		}
		if d.known.CompareAndSwap(known, generation) {
			return true
		}
	}
}

// compare processes a generation that the node has reported. Known is what was
// known of it before the node was asked.
func (d *disk) compare(generation, known uint64) {
	d.rise(generation)
	if generation < known {
		d.older.Store(&coord.OlderDiskError{Generation: generation, Known: known})
	} else {
		d.older.Store(nil)
	}
}

// fault returns an *OlderDiskError if the disk is an older copy, or nil.
func (d *disk) fault() error {
	if older := d.older.Load(); older != nil {
		return older
	}
	return nil
}

const (
	// diskLook is how often coordinators look for nodes that have restarted.
	diskLook = 250 * time.Millisecond
	// raiseEvery is how often generations are raised. A copy that is older
	// than this is recognised.
	raiseEvery = time.Minute
	// olderReport is how often it is reported that older disks need an
	// operator.
	olderReport = time.Minute
)

// watchDisks compares the disks of nodes that have restarted, until ctx ends.
func (c *Coordinator) watchDisks(ctx context.Context) {
	tick := time.NewTicker(diskLook)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		if len(c.view.Load().uncompared()) == 0 {
			continue
		}
		bounded, cancel := context.WithTimeout(ctx, describeTimeout)
		// Other coordinators may have recorded greater generations. If metadata
		// does not answer, those that are known must do.
		_ = c.Refresh(bounded)
		c.compareDisks(bounded, c.view.Load().uncompared())
		cancel()
	}
}

// uncompared returns the nodes that have restarted, or whose generation was
// raised, since their disk was compared.
func (v *view) uncompared() (peers []*peer) {
	for _, p := range v.peers {
		if p.heard().incarnation != p.disk.compared.Load() && p.replica.Unavailable() == nil {
			peers = append(peers, p)
		}
	}
	return peers
}

func (c *Coordinator) compareDisks(ctx context.Context, peers []*peer) {
	var all sync.WaitGroup
	for _, p := range peers {
		all.Go(func() {
			p.disk.compared.Store(p.heard().incarnation)
			if _, err := p.describe(ctx); err != nil {
				p.disk.compared.Store(0)
			}
		})
	}
	all.Wait()
}

// diskKeeper does the leader's work on disks.
type diskKeeper struct {
	c        *Coordinator
	reported time.Time // when it was last reported that an operator is needed
}

func (k *diskKeeper) lead(ctx context.Context) {
	k.c.repeat(ctx, diskLook, "look after the disks of storage nodes", k.pass)
}

func (k *diskKeeper) pass(ctx context.Context) error {
	c := k.c
	v := c.view.Load()
	err := c.raiseGenerations(ctx, slices.Collect(maps.Values(v.peers)))
	if v.change == nil { // one node that does not answer does not stop it
		err = errors.Join(err, c.replaceOlder(ctx, v))
	}
	switch {
	case errors.Is(err, coord.ErrMetadataUnavailable): // it is reported elsewhere
		return nil
	case err != nil && time.Since(k.reported) < olderReport:
		return nil
	case err != nil:
		k.reported = time.Now()
	}
	return err
}

// raiseGenerations raises the generations of nodes, and records them, if that was not
// done for one of them within raiseEvery.
func (c *Coordinator) raiseGenerations(ctx context.Context, peers []*peer) error {
	now := c.now()
	notFor := func(age time.Duration) func(*peer) bool {
		return func(p *peer) bool {
			return p.unavailable() == nil && (p.heard().incarnation != p.disk.raisedIn.Load() || now-instant(p.disk.raisedAt.Load()) >= instant(age))
		}
	}
	if !slices.ContainsFunc(peers, notFor(raiseEvery)) {
		return nil
	}
	// Others that are due soon are included, because each change rewrites the topology.
	soon := notFor(raiseEvery / 2)
	return c.advance(ctx, slices.DeleteFunc(peers, func(p *peer) bool { return !soon(p) }))
}

// advance raises the generations of nodes and records them. After it, a copy of
// their disks is recognised if it lacks something from before the call.
func (c *Coordinator) advance(ctx context.Context, peers []*peer) error {
	if len(peers) == 0 {
		return nil
	}
	now := c.now()
	asking, cancel := context.WithTimeout(ctx, migrationTimeout)
	defer cancel()
	// Another coordinator may have raised them just before. An older copy must not catch up.
	if err := c.Refresh(asking); err != nil {
		return err
	}
	raised, errs := askEach(peers, func(p *peer) (uint64, error) { return p.replica.Advance(asking, p.disk.generation(), 0) })
	for i, p := range peers {
		if errs[i] == nil {
			p.disk.rise(raised[i])
		}
	}
	recording, cancel := context.WithTimeout(ctx, migrationTimeout)
	defer cancel()
	if err := c.change(recording, c.view.Load().recordGenerations); err != nil {
		return err
	}
	for i, p := range peers {
		if errs[i] == nil {
			p.disk.raisedAt.Store(int64(now))
			p.disk.raisedIn.Store(p.heard().incarnation)
		}
	}
	return errors.Join(errs...)
}

// recordGenerations decides on a topology that contains the greatest known
// generations.
func (v *view) recordGenerations(t *coord.Topology) (coord.TopologyStep, error) {
	next := *t
	for i := range t.Nodes {
		n := t.Nodes[i]
		p := v.peers[n.ID]
		if p == nil || p.node.UUID != n.UUID || p.disk.known.Load() <= n.Generation {
			continue
		}
		if next.Version == t.Version {
			next = nextVersion(t)
		}
		next.Nodes[i].Generation = p.disk.known.Load()
	}
	if next.Version == t.Version {
		return coord.TopologyStep{}, errUnchanged
	}
	return coord.TopologyStep{Next: next}, nil
}

// replaceOlder queues migrations that rebuild the nodes with an older disk. It
// fails, and queues nothing, if the other nodes are not enough for that.
func (c *Coordinator) replaceOlder(ctx context.Context, v *view) error {
	var older []string
	for id, p := range v.peers {
		if p.replica.Unavailable() == nil && p.disk.fault() != nil {
			older = append(older, id)
		}
	}
	if len(older) == 0 {
		return nil
	}
	slices.Sort(older)
	ctx, cancel := context.WithTimeout(ctx, migrationTimeout)
	defer cancel()
	factors, err := c.metadata.ReplicationFactors(ctx)
	if err != nil {
		return err
	}
	for _, queue := range []bool{false, true} { // all of them are checked first
		for _, id := range older {
			if err := c.change(ctx, func(t *coord.Topology) (step coord.TopologyStep, err error) {
				m := c.newMigration(coord.MigrationReplace, id)
				if step.Next, err = queueOlder(t, m, v.peers[id], uuid.NewString()); err != nil {
					return step, err
				}
				if err := c.rebuildable(step.Next, m.ID, factors); err != nil {
					return step, fmt.Errorf("the disks of storage nodes %s are older copies, and cannot be rebuilt: %w;"+
						" nothing is changed until these nodes answer, or the older disks are accepted with: coordinator node accept-older %s",
						strings.Join(older, ", "), err, strings.Join(older, " "))
				}
				if !queue {
					return step, errUnchanged
				}
				return step, nil
			}); err != nil {
				return err
			}
		}
	}
	c.migrations.look()
	return nil
}

// queueOlder returns t with a waiting migration that clears a node's older disk
// and rebuilds it. The disk gets a new UUID. If the node waits to join or to
// leave, that migration fails first.
func queueOlder(t *coord.Topology, m coord.Migration, p *peer, uuid string) (coord.Topology, error) {
	n, older := t.Node(m.Node), p.disk.older.Load()
	other := unfinishedMigration(t, func(u *coord.Migration) bool { return u.Node == m.Node })
	switch {
	case older == nil || n == nil || n.UUID != p.node.UUID: // another coordinator was faster
		return *t, errUnchanged
	case other != nil && other.Status == coord.MigrationPending && lostNode(other) == "":
		return failMigration(t, other.ID, "the disk of the node is an older copy; try again", m.CreatedAt)
	case other != nil:
		return *t, errUnchanged
	}
	joining := *n
	joining.UUID, joining.Generation, joining.Zone = uuid, 0, "" // it stays where it is
	m.Joining, m.Older = &joining, older.Known
	return queueMigration(t, m)
}

// clear deletes what the node of a migration holds on its older disk. It does so
// only while the other nodes can rebuild it. Done is false if the disk is no
// older copy after all.
func (m *migrations) clear(ctx context.Context, v *view, next *coord.Migration) (done bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, migrationTimeout)
	defer cancel()
	factors, err := m.c.metadata.ReplicationFactors(ctx)
	if err == nil {
		err = m.c.rebuildable(v.topology, next.ID, factors)
	}
	if err != nil {
		return false, fmt.Errorf("clear the older disk of storage node %s: %w", next.Node, err)
	}
	return v.peers[next.Node].replica.Clear(ctx, next.Older, next.Joining.UUID)
}

// AcceptOlder gives nodes with an older disk their vote back, although writes
// may be missing on it and deleted values may be back. It returns the nodes that
// had no vote for this reason.
func (c *Coordinator) AcceptOlder(ctx context.Context, ids []string) (accepted []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, migrationTimeout)
	defer cancel()
	if err := c.Refresh(ctx); err != nil {
		return nil, err
	}
	v := c.view.Load()
	generations := map[*peer]uint64{}
	for _, id := range ids {
		p := v.peers[id]
		if p == nil {
			return nil, fmt.Errorf("%w: %q", coord.ErrNodeNotFound, id)
		}
		who, err := p.describe(ctx)
		switch {
		case err != nil:
			return nil, fmt.Errorf("ask storage node %s for its generation: %w", id, err)
		case p.disk.fault() != nil && who.UUID != p.node.UUID:
			return nil, fmt.Errorf("%w: the disk of node %q has been cleared, and is being rebuilt", coord.ErrMigrationConflict, id)
		case p.disk.fault() != nil:
			generations[p] = who.Generation
			accepted = append(accepted, id)
		}
	}
	for _, id := range accepted {
		if err := c.change(ctx, func(t *coord.Topology) (step coord.TopologyStep, err error) {
			m := unfinishedMigration(t, func(m *coord.Migration) bool { return m.Node == id && m.Older != 0 })
			if m == nil {
				return step, errUnchanged
			}
			step.Next, err = cancelMigration(t, m.ID, c.wall().UTC())
			return step, err
		}); err != nil {
			return nil, err
		}
	}
	for p, generation := range generations {
		if _, err := p.replica.Advance(ctx, generation, p.disk.generation()+1); err != nil {
			return nil, fmt.Errorf("accept the disk of storage node %s: %w", p.node.ID, err)
		}
		if _, err := p.describe(ctx); err != nil {
			return nil, err
		}
	}
	return accepted, c.change(ctx, func(t *coord.Topology) (coord.TopologyStep, error) {
		step, err := c.view.Load().recordGenerations(t)
		if err == nil && len(accepted) > 0 {
			step.Next.Epoch++ // the next backup must be full (see unmoved)
		}
		return step, err
	})
}
