package pebble

import (
	"context"
	"fmt"
	"slices"

	"github.com/pairdb/coordinator/backends/pebble/internal/expiry"
	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/coord"
)

// stripExpired serves a coord.StripRequest. It strips one batch of values.
func (n *Node) stripExpired(ctx context.Context, req coord.StripRequest) (coord.Stripped, error) {
	if n.expiries.Last() < 0 {
		return coord.Stripped{}, nil // No value has an expiry.
	}

	// A value must have expired by the node's clock too, so that one wrong clock cannot destroy it.
	end := expiry.Position{At: min(max(req.Before, 0), expiry.After(n.opts.Wall()).At)}
	s := &stripper{node: n, end: end, settled: slices.Sorted(slices.Values(req.Settled))}
	if err := n.tasks.run(ctx, 0, func(cs *criticalSection) error { return cs.commit(removal, s.stage) }); err != nil {
		return coord.Stripped{}, fmt.Errorf("strip expired values: %w", err)
	}
	return s.result, nil
}

// stripper is one batch of a coord.StripRequest. Its methods run in the critical section.
type stripper struct {
	node    *Node
	end     expiry.Position
	settled []uint64 // settled is sorted.

	key     []byte           // key is a buffer.
	entries int              // entries bounds the entries of indexes that the batch removes.
	waitsAt *expiry.Position // waitsAt is the first value that is not settled, or nil.
	result  coord.Stripped
}

func (s *stripper) stage(w *writer) (err error) {
	n := s.node
	s.result.More, err = n.expiries.Drain(s.end, func(e expiry.Position) error { return s.strip(w, e) })
	if err != nil { // An unreadable record must not keep the caller from stripping the other values.
		n.warn(fmt.Errorf("strip expired values: %w", err))
	}
	if s.waitsAt != nil {
		_, _ = n.expiries.Visit(s.waitsAt, s.end, s.noteUnsettled) // Drain will meet the same errors.
	}
	return nil
}

// strip stages the removal of an expired value, given its entry in the expiry index. The version's head stays.
func (s *stripper) strip(w *writer, e expiry.Position) error {
	if s.entries >= maxCommitEntries {
		return expiry.ErrEnough
	}
	rec, isDue, err := s.load(e)
	if !isDue {
		return err
	}
	if s.isUnsettled(&e.Key, &rec.head) {
		s.waitsAt = &e
		return expiry.ErrEnough
	}

	n := s.node
	s.entries += n.secondary.mostEntries(e.Key)
	changedAt := n.records.clock.heldSince(rec.stored)
	before := &entry{key: e.Key, storedVersion: storedVersion{head: rec.head, size: rec.size}, changedAt: changedAt}
	after := &entry{key: e.Key, storedVersion: storedVersion{head: rec.head, loaded: true}, changedAt: changedAt}
	after.head.Stripped = true
	return w.stage(change{
		before: before,
		after:  after,
		// The record must not look new to garbage collection or to an incremental backup.
		stored: rec.stored,
		// The index entry goes with the value, so this is the last chance to tell watchers of the expiry.
		logged: !n.expirer.changes.reporter.Passed(e),
	})
}

// load returns the record of an entry in the expiry index, and reports whether its value is to be stripped.
// A stale entry says nothing about the stored value. A locked one is visited again after the write that unlocks it.
func (s *stripper) load(e expiry.Position) (rec record, isDue bool, err error) {
	s.key = layout.AppendKey(s.key[:0], layout.Record, &e.Key)
	rec, err = s.node.records.get(s.node.records.db, s.key)
	return rec, err == nil && expiry.Indexed(&rec.head) && rec.head.Expires == e.At && rec.head.Lock == nil, err
}

// isUnsettled reports whether an expired version must keep its value for now (see coord.StripRequest).
func (s *stripper) isUnsettled(key *coord.Position, h *coord.Head) bool {
	n := s.node
	hasReadings := coord.ClusterVersionOf(n.epoch.current.Load()) >= coord.ClusterVersion9
	if !hasReadings || n.secondary.mostEntries(*key) == 0 {
		return false
	}
	_, isSettled := slices.BinarySearch(s.settled, coord.VersionChecksum(key.Key, h))
	return !isSettled
}

func (s *stripper) noteUnsettled(e expiry.Position) error {
	if s.node.secondary.mostEntries(e.Key) == 0 {
		return nil // That spares the read.
	}
	rec, isDue, err := s.load(e)
	if isDue {
		sum := coord.VersionChecksum(e.Key.Key, &rec.head)
		s.result.Unsettled = append(s.result.Unsettled, coord.ExpiredVersion{Position: e.Key, Sum: sum, Expires: e.At})
	}
	return err
}
