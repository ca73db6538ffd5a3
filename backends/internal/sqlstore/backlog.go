package sqlstore

import (
	"context"
	"fmt"
	"math/bits"

	"github.com/pairdb/coordinator/coord"
)

// debt is what a node is owed: the number and size of its hints, and a bit for
// each range of which hints were lost.
type debt struct {
	hints, size int64
	ranges      [1 << coord.RangeBits / 8]byte
}

func (d *debt) add(hints, size int64) {
	d.hints += hints
	d.size += size
}

func (d *debt) owe(r uint16)    { d.ranges[r/8] |= 1 << (r % 8) }
func (d *debt) settle(r uint16) { d.ranges[r/8] &^= 1 << (r % 8) }

func (d *debt) owed() []uint16 {
	var ranges []uint16
	for i, b := range d.ranges {
		for ; b != 0; b &= b - 1 {
			ranges = append(ranges, uint16(8*i+bits.TrailingZeros8(b)))
		}
	}
	return ranges
}

// ledger is what nodes are owed, by node.
type ledger map[string]*debt

// of returns the debt to a node, which the caller may change.
func (l ledger) of(node string) *debt {
	if l[node] == nil {
		l[node] = &debt{}
	}
	return l[node]
}

func (l ledger) total() (hints, size int64) {
	for _, d := range l {
		hints += d.hints
		size += d.size
	}
	return hints, size
}

// updateDebts calls f in a transaction and stores what f changes in the ledger.
// Such transactions run one after the other, those of all coordinators included.
func (s *Store) updateDebts(ctx context.Context, doing string, f func(Tx, ledger) error) error {
	return s.update(ctx, doing, func(tx Tx) error {
		if s.dialect.LockHints != "" {
			if err := tx.Exec(s.dialect.LockHints); err != nil {
				return fmt.Errorf("lock the hints: %w", err)
			}
		}
		before, debts := map[string]debt{}, ledger{}
		err := tx("SELECT node, hints, size, ranges FROM debts", [][]any{nil}, func(_ int, r Row) error {
			var node string
			var d debt
			var ranges []byte
			err := r.Scan(&node, &d.hints, &d.size, &ranges)
			copy(d.ranges[:], ranges)
			before[node], debts[node] = d, &d
			return err
		})
		if err != nil {
			return err
		}
		if err := f(tx, debts); err != nil {
			return err
		}
		for node, d := range debts {
			if err := writeDebt(tx, node, before[node], *d); err != nil {
				return err
			}
		}
		return nil
	})
}

func writeDebt(tx Tx, node string, before, now debt) error {
	switch now {
	case before:
		return nil
	case debt{}:
		return tx.Exec("DELETE FROM debts WHERE node = $1", node)
	}
	return tx.Exec(`INSERT INTO debts (node, hints, size, ranges) VALUES ($1, $2, $3, $4)
		ON CONFLICT (node) DO UPDATE SET hints = excluded.hints, size = excluded.size, ranges = excluded.ranges`,
		node, now.hints, now.size, now.ranges[:])
}

// MarkDirty implements coord.Hints.
func (s *Store) MarkDirty(ctx context.Context, node string, ranges []uint16) error {
	return s.updateRanges(ctx, fmt.Sprintf("owe %d ranges to node %q", len(ranges), node), node, ranges, (*debt).owe)
}

// MarkClean implements coord.Hints.
func (s *Store) MarkClean(ctx context.Context, node string, ranges []uint16) error {
	return s.updateRanges(ctx, fmt.Sprintf("settle %d ranges of node %q", len(ranges), node), node, ranges, (*debt).settle)
}

func (s *Store) updateRanges(ctx context.Context, doing, node string, ranges []uint16, change func(*debt, uint16)) error {
	for _, r := range ranges {
		if r >= 1<<coord.RangeBits {
			return fmt.Errorf("%s: range %d is not below %d", doing, r, 1<<coord.RangeBits)
		}
	}
	return s.updateDebts(ctx, doing, func(_ Tx, debts ledger) error {
		for _, r := range ranges {
			change(debts.of(node), r)
		}
		return nil
	})
}

// DirtyRanges implements coord.Hints.
func (s *Store) DirtyRanges(ctx context.Context, node string) ([]uint16, error) {
	var d debt
	err := s.read(ctx, fmt.Sprintf("list ranges owed to node %q", node), func(tx Tx) error {
		var ranges []byte
		_, err := tx.Get([]any{&ranges}, "SELECT ranges FROM debts WHERE node = $1", node)
		copy(d.ranges[:], ranges)
		return err
	})
	if err != nil {
		return nil, err
	}
	return d.owed(), nil
}

// Backlogs implements coord.Hints.
func (s *Store) Backlogs(ctx context.Context) (debts []coord.HintBacklog, err error) {
	err = s.read(ctx, "list what nodes are owed", func(tx Tx) (err error) {
		debts, err = list(tx, scanDebt, `SELECT node, hints, size, ranges,
			coalesce((SELECT min(since) FROM hints WHERE hints.node = debts.node), 0) FROM debts ORDER BY node`)
		return err
	})
	return debts, err
}

func scanDebt(r Row) (owed coord.HintBacklog, err error) {
	var ranges []byte
	var oldest int64
	err = r.Scan(&owed.Node, &owed.Hints, &owed.Bytes, &ranges, &oldest)
	for _, b := range ranges {
		owed.DirtyRanges += bits.OnesCount8(b)
	}
	if owed.Hints > 0 {
		owed.Oldest = fromNanos(oldest)
	}
	return owed, err
}
