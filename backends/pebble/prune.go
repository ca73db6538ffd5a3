package pebble

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/coord"
)

// One call of Prune does at most this much, because writes wait for it.
const (
	maxPruneVisits  = 4096
	maxPruneDrops   = 512
	maxPruneLookups = 64
)

var errTenantDeleted = fmt.Errorf("%w: the tenant was deleted", coord.ErrReplicaRejected)

// Prune implements coord.Replica. It reads the heads in the index by name, and a record only if its head is missing.
func (n *Node) Prune(ctx context.Context, req coord.PruneRequest) (coord.PruneResponse, error) {
	if err := checkPrune(&req); err != nil {
		return coord.PruneResponse{}, fmt.Errorf("prune: %w: %w: %w",
			coord.ErrReplicaRejected, coord.ErrInvalidRequest, err)
	}
	req.Spans = slices.Clone(req.Spans) // The task may still run after ctx has ended the call.
	step := pruneStep{node: n, req: req}
	if err := n.calls.run(ctx, req.Topology.Epoch, step.run); err != nil {
		return coord.PruneResponse{}, fmt.Errorf("prune: %w", err)
	}

	resp := step.resp
	resp.Incarnation = n.clock.incarnation
	resp.NodeKeys = n.records.count.Load()
	if sizes, known := n.tree.Sizes([]string{req.Keyspace}); known {
		left := sizes[0]
		resp.KeyspaceBytes = left.Live + left.LeasesAndReceipts + left.Tombstones + left.Transient
	}
	return resp, nil
}

// checkPrune rejects a malformed request.
func checkPrune(req *coord.PruneRequest) error {
	if coord.ClusterVersionOf(req.Topology.Epoch) < coord.ClusterVersion4 {
		return fmt.Errorf("epoch %d precedes cluster version 4", req.Topology.Epoch)
	}
	for i, span := range req.Spans {
		if span.First > span.Last || (i > 0 && span.First <= req.Spans[i-1].Last) {
			return errors.New("the spans are not sorted and disjoint")
		}
	}
	return layout.CheckKey(req.Keyspace, req.Start)
}

// refusesNewKeys reports whether a keyspace gets no further keys (see coord.Pruner). Only the committer may call it.
func (n *Node) refusesNewKeys(keyspace string) bool {
	return coord.ClusterVersionOf(n.epoch.current.Load()) >= coord.ClusterVersion4 && n.catalog.deleted(keyspace)
}

// pruneStep is one call of Prune. It runs on the committer goroutine, so no key changes between its visit and its drop.
type pruneStep struct {
	node *Node
	req  coord.PruneRequest
	resp coord.PruneResponse

	drops   []change
	lookups int
	kept    bool // kept is set if a visited key stays.
}

func (s *pruneStep) run() (err error) {
	n := s.node
	req := &s.req
	// Under a later ring, the node may own the keys again.
	if err := n.epoch.check(req.Topology.Epoch); err != nil {
		return err
	}
	if err := cmp.Or(n.Unavailable(), n.disk.Check(req.Generation)); err != nil {
		return err
	}

	if req.Deleted || len(req.Spans) > 0 {
		if err := s.checkCatalog(); err != nil {
			return fmt.Errorf("%w: %w", coord.ErrReplicaRejected, err)
		}
		scan := coord.ListRequest{Keyspace: req.Keyspace, Order: coord.ByName, Start: req.Start}
		if err := n.names.Walk(n.db, &scan, s.visit); err != nil {
			return err
		}
		if err := s.commit(); err != nil {
			return err
		}
	}

	if s.resp.Keyspace == "" { // The walk has met no limit, so the keyspace is finished.
		s.resp.Keyspace, err = n.names.KeyspaceAfter(n.db, req.Keyspace)
	}
	return err
}

// checkCatalog returns an error if the node's own catalog contradicts the request.
func (s *pruneStep) checkCatalog() error {
	req := &s.req
	catalog := &s.node.catalog
	own := catalog.topology.Stamp
	tenant, _ := catalog.find(coord.TenantOfKeyspace(req.Keyspace))

	switch {
	case own.Foreign(req.Topology), own.Conflicts(req.Topology):
		return errors.New("the node has another cluster's topology, or another ring at this epoch")
	case tenant.Deletes(req.Keyspace):
		return nil
	case req.Deleted:
		return fmt.Errorf("the node has no record that keyspace %q was deleted", req.Keyspace)
	case tenant.Covers(req.Keyspace) && tenant.Since > req.Since:
		return fmt.Errorf("tenant %q got another replication factor at epoch %d", tenant.ID, tenant.Since)
	}
	return nil
}

// visit is the visitor of the index. It adds a selected key to the drops, and ends the walk at a limit.
func (s *pruneStep) visit(at coord.Position, head []byte) (more bool, err error) {
	n := s.node
	if s.resp.Visited == maxPruneVisits || len(s.drops) == maxPruneDrops || s.lookups == maxPruneLookups {
		s.resp.Keyspace = at.Keyspace
		s.resp.Start = at.Key
		return false, nil
	}
	s.resp.Visited++
	if !s.req.Selects(at.Token) {
		s.kept = true
		return true, nil
	}

	rec, err := s.recordOf(&at, head)
	if err != nil {
		return false, err // A key that was skipped could come back to life when the node regains its range.
	}
	if !rec.head.Exists() {
		return true, nil // The entry has outlived its record.
	}

	drop := change{before: new(n.records.entryOf(at, &rec)), after: &entry{key: at}, beforeStored: rec.stored}
	if n.committer.dropRaisesLowWater(drop.before, n.opts.Wall()) {
		drop.lowWater = rec.head.Timestamp
	}
	s.drops = append(s.drops, drop)
	return true, nil
}

// recordOf returns the record of an index entry, possibly without the value.
func (s *pruneStep) recordOf(at *coord.Position, head []byte) (record, error) {
	n := s.node
	if head != nil {
		return n.names.decode(at, head)
	}

	s.lookups++
	n.committer.progress()
	rec, err := n.records.get(n.db, layout.AppendKey(nil, layout.Record, at))
	if err != nil {
		return rec, readError(at.Token, at.Keyspace, err)
	}
	return rec, nil
}

// commit commits the drops as ordinary changes, which keeps everything right that is derived from the records.
func (s *pruneStep) commit() error {
	n := s.node
	c := n.committer
	if len(s.drops) == 0 {
		return nil
	}
	if err := n.space.Admit(&coord.Call{Kind: coord.CallDrop}, nil); err != nil {
		return err
	}
	for i := range s.drops {
		key := &s.drops[i].before.key
		n.space.Write(callBytes(&coord.Call{Kind: coord.CallDrop, Keyspace: key.Keyspace, Key: key.Key}))
	}

	c.batch.changes = append(c.batch.changes, s.drops...)
	c.tick()
	c.commit()
	if err := n.db.failure(); err != nil { // A failed commit stops the node.
		return err
	}
	s.resp.Dropped = int64(len(s.drops))
	if s.kept || s.resp.Start == "" {
		return nil
	}

	// A whole run of entries is gone. Without a range deletion, a later walk would step over Pebble's tombstone of
	// each entry, which no limit could interrupt. The range begins at an entry that existed, so ranges do not nest.
	b := n.db.newBatch()
	defer b.Close()
	n.names.RemoveRange(b, s.req.Keyspace, s.drops[0].before.key.Key, s.resp.Start)
	return n.db.commit(b)
}
