package pebble

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/backends/pebble/internal/space"
	"github.com/pairdb/coordinator/coord"
)

// One call of Prune does at most this much, because writes wait for it.
const (
	maxPruneVisits  = 4096
	maxPruneDrops   = 512
	maxPruneLookups = 64
)

var errTenantDeleted = fmt.Errorf("%w: the tenant was deleted", coord.ErrReplicaRejected)

// prune serves a coord.PruneRequest. It reads the heads in the index by name, and a record only if its head is missing.
func (n *Node) prune(ctx context.Context, h coord.Header, req coord.PruneRequest) (coord.PruneResponse, error) {
	if err := checkPrune(&req); err != nil {
		return coord.PruneResponse{}, fmt.Errorf("prune: %w: %w: %w",
			coord.ErrReplicaRejected, coord.ErrInvalidRequest, err)
	}
	req.Spans = slices.Clone(req.Spans) // The task may still run after ctx has ended the call.
	step := pruneStep{
		records: n.records, names: n.names, catalog: n.catalog, pins: n.pins, space: n.space, wall: n.opts.Wall,
		secondary: n.secondary, req: req,
	}
	prune := func(cs *criticalSection) error {
		// Under a later ring, the node may own the keys again.
		if err := n.epoch.check(req.Topology.Epoch); err != nil {
			return err
		}
		if err := n.recheck(h); err != nil {
			return err
		}
		return step.run(cs)
	}
	if err := n.tasks.run(ctx, req.Topology.Epoch, prune); err != nil {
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
	if req.Topology.Epoch == 0 {
		return errors.New("no epoch is given")
	}
	for i, span := range req.Spans {
		if span.First > span.Last || (i > 0 && span.First <= req.Spans[i-1].Last) {
			return errors.New("the spans are not sorted and disjoint")
		}
	}
	return layout.CheckKey(req.Keyspace, req.Start)
}

// pruneStep is one call of Prune. It is one task of the committer, so no key changes between its visit and its drop.
type pruneStep struct {
	records   *records
	names     *nameIndex
	catalog   *catalog
	pins      *pins
	space     *space.Monitor
	wall      func() time.Time
	secondary *secondaryIndexes

	req  coord.PruneRequest
	resp coord.PruneResponse

	drops   []change
	lookups int
	entries int  // entries is how many entries of secondary indexes the drops may have.
	kept    bool // kept is set if a visited key stays.
}

func (s *pruneStep) run(cs *criticalSection) (err error) {
	req := &s.req
	if req.Deleted || len(req.Spans) > 0 {
		if err := s.checkCatalog(cs); err != nil {
			return fmt.Errorf("%w: %w", coord.ErrReplicaRejected, err)
		}
		scan := coord.ListRequest{Keyspace: req.Keyspace, Order: coord.ByName, Start: req.Start}
		visit := func(at coord.Position, head []byte) (more bool, err error) {
			cs.stall.progress()
			return s.visit(at, head)
		}
		if err := s.names.Walk(s.records.db, &scan, visit); err != nil {
			return err
		}
		if err := s.commit(cs); err != nil {
			return err
		}
	}

	if s.resp.Keyspace == "" { // The walk has met no limit, so the keyspace is finished.
		s.resp.Keyspace, err = s.names.KeyspaceAfter(s.records.db, req.Keyspace)
	}
	return err
}

// checkCatalog returns an error if the node's own catalog contradicts the request.
func (s *pruneStep) checkCatalog(*criticalSection) error {
	req := &s.req
	catalog := s.catalog
	own := catalog.topology.ID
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
	full := len(s.drops) == maxPruneDrops || s.entries >= maxCommitEntries
	if full || s.resp.Visited == maxPruneVisits || s.lookups == maxPruneLookups {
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

	drop := change{before: new(s.records.entryOf(at, &rec)), after: &entry{key: at}, beforeStored: rec.stored}
	drop.lowWater = s.pins.lowWaterOfDrop(drop.before, s.wall())
	s.drops = append(s.drops, drop)
	s.entries += s.secondary.mostEntries(at)
	return true, nil
}

// recordOf returns the record of an index entry, possibly without the value.
func (s *pruneStep) recordOf(at *coord.Position, head []byte) (record, error) {
	if head != nil {
		return s.names.decode(at, head)
	}

	s.lookups++
	rec, err := s.records.get(s.records.db, layout.AppendKey(nil, layout.Record, at))
	if err != nil {
		return rec, readError(at.Token, at.Keyspace, err)
	}
	return rec, nil
}

// commit commits the drops as ordinary changes, which keeps everything right that is derived from the records.
func (s *pruneStep) commit(cs *criticalSection) error {
	if len(s.drops) == 0 {
		return nil // A search needs no free space.
	}

	err := cs.commit(removal, func(w *writer) error {
		for _, drop := range s.drops {
			if err := w.stage(drop); err != nil {
				return err
			}
			key := &drop.before.key
			s.space.Write(callBytes(&coord.Call{Kind: coord.CallDrop, Keyspace: key.Keyspace, Key: key.Key}))
		}

		// If a whole run of entries goes, a later walk would step over Pebble's tombstone of each, and no limit could
		// interrupt that. The range begins at an entry that existed, so ranges do not nest.
		if !s.kept && s.resp.Start != "" {
			s.names.RemoveRange(w.Batch, s.req.Keyspace, s.drops[0].before.key.Key, s.resp.Start)
		}
		return nil
	})
	if err == nil {
		s.resp.Dropped = int64(len(s.drops))
	}
	return err
}
