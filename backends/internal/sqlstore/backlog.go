package sqlstore

import (
	"context"
	"fmt"
	"math/bits"

	"github.com/pairdb/coordinator/coord"
)

// backlog is a bitmap of a node's dirty ranges.
type backlog [1 << coord.RangeBits / 8]byte

func (d *backlog) markDirty(r uint16) { d[r/8] |= 1 << (r % 8) }
func (d *backlog) markClean(r uint16) { d[r/8] &^= 1 << (r % 8) }

func (d *backlog) dirtyRanges() []uint16 {
	var ranges []uint16
	for i, b := range d {
		for ; b != 0; b &= b - 1 {
			ranges = append(ranges, uint16(8*i+bits.TrailingZeros8(b)))
		}
	}
	return ranges
}

func readBacklog(tx Tx, node string) (d backlog, err error) {
	var ranges []byte
	_, err = tx.Get([]any{&ranges}, "SELECT ranges FROM backlogs WHERE node = $1", node)
	copy(d[:], ranges)
	return d, err
}

// writeBacklog stores a node's dirty ranges. The columns hints and size are unused, but have no default.
func writeBacklog(tx Tx, node string, d backlog) error {
	err := tx.Exec(`INSERT INTO backlogs (node, hints, size, ranges) VALUES ($1, 0, 0, $2)
		ON CONFLICT (node) DO UPDATE SET ranges = excluded.ranges`, node, d[:])
	if err != nil || d != (backlog{}) {
		return err
	}
	return tx.Exec("DELETE FROM backlogs WHERE node = $1", node)
}

// MarkDirty implements coord.BacklogStore.
func (s *Store) MarkDirty(ctx context.Context, node string, ranges []uint16) error {
	return s.updateRanges(ctx, fmt.Sprintf("mark %d ranges dirty for node %q", len(ranges), node),
		node, ranges, (*backlog).markDirty)
}

// MarkClean implements coord.BacklogStore.
func (s *Store) MarkClean(ctx context.Context, node string, ranges []uint16) error {
	return s.updateRanges(ctx, fmt.Sprintf("mark %d ranges clean for node %q", len(ranges), node),
		node, ranges, (*backlog).markClean)
}

func (s *Store) updateRanges(
	ctx context.Context, doing, node string, ranges []uint16, change func(*backlog, uint16),
) error {
	for _, r := range ranges {
		if r >= 1<<coord.RangeBits {
			return fmt.Errorf("%s: range %d is not below %d", doing, r, 1<<coord.RangeBits)
		}
	}
	return s.update(ctx, doing, func(tx Tx) error {
		// Without the lock, two coordinators would overwrite each other's changes of the bitmap.
		if s.dialect.LockHints != nil {
			if err := tx.Exec(s.dialect.LockHints()); err != nil {
				return fmt.Errorf("lock the backlogs: %w", err)
			}
		}
		before, err := readBacklog(tx, node)
		if err != nil {
			return err
		}

		after := before
		for _, r := range ranges {
			change(&after, r)
		}
		if after == before {
			return nil
		}
		return writeBacklog(tx, node, after)
	})
}

// DirtyRanges implements coord.BacklogStore.
func (s *Store) DirtyRanges(ctx context.Context, node string) ([]uint16, error) {
	var d backlog
	err := s.read(ctx, fmt.Sprintf("list dirty ranges of node %q", node), func(tx Tx) (err error) {
		d, err = readBacklog(tx, node)
		return err
	})
	if err != nil {
		return nil, err
	}
	return d.dirtyRanges(), nil
}

// Backlogs implements coord.BacklogStore.
func (s *Store) Backlogs(ctx context.Context) ([]coord.HintBacklog, error) {
	return readList(ctx, s, "list hint backlogs", scanBacklog,
		"SELECT node, ranges FROM backlogs WHERE ranges <> $1 ORDER BY node", new(backlog)[:])
}

func scanBacklog(r Row) (found coord.HintBacklog, err error) {
	var ranges []byte
	err = r.Scan(&found.Node, &ranges)
	for _, b := range ranges {
		found.DirtyRanges += bits.OnesCount8(b)
	}
	return found, err
}
