package sqlstore

import (
	"context"
	"fmt"
	"math/bits"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// backlog is a bitmap of a node's dirty ranges, and the number and size of the hints that earlier releases have stored.
type backlog struct {
	hints, size int64
	ranges      [1 << coord.RangeBits / 8]byte
}

func (d *backlog) markDirty(r uint16) { d.ranges[r/8] |= 1 << (r % 8) }
func (d *backlog) markClean(r uint16) { d.ranges[r/8] &^= 1 << (r % 8) }

func (d *backlog) dirtyRanges() []uint16 {
	var ranges []uint16
	for i, b := range d.ranges {
		for ; b != 0; b &= b - 1 {
			ranges = append(ranges, uint16(8*i+bits.TrailingZeros8(b)))
		}
	}
	return ranges
}

// backlogTable holds the totals of the waiting hints, by storage node.
type backlogTable map[string]*backlog

// of returns the totals of a node's waiting hints, which the caller may change.
func (l backlogTable) of(node string) *backlog {
	if l[node] == nil {
		l[node] = &backlog{}
	}
	return l[node]
}

// updateBacklogs calls f in a transaction, and stores what f changes in each node's hint totals and in the dirty
// ranges. Such transactions run one after the other, even across coordinators.
func (s *Store) updateBacklogs(ctx context.Context, doing string, f func(Tx, backlogTable) error) error {
	return s.update(ctx, doing, func(tx Tx) error {
		if s.dialect.LockHints != nil {
			if err := tx.Exec(s.dialect.LockHints()); err != nil {
				return fmt.Errorf("lock the hints: %w", err)
			}
		}
		before, backlogs := map[string]backlog{}, backlogTable{}
		err := tx("SELECT node, hints, size, ranges FROM backlogs", [][]any{nil}, func(_ int, r Row) error {
			var node string
			var d backlog
			var ranges []byte
			err := r.Scan(&node, &d.hints, &d.size, &ranges)
			copy(d.ranges[:], ranges)
			before[node], backlogs[node] = d, &d
			return err
		})
		if err != nil {
			return err
		}
		if err := f(tx, backlogs); err != nil {
			return err
		}
		for node, d := range backlogs {
			if err := writeBacklog(tx, node, before[node], *d); err != nil {
				return err
			}
		}
		return nil
	})
}

func writeBacklog(tx Tx, node string, before, now backlog) error {
	switch now {
	case before:
		return nil
	case backlog{}:
		return tx.Exec("DELETE FROM backlogs WHERE node = $1", node)
	}
	return tx.Exec(`INSERT INTO backlogs (node, hints, size, ranges) VALUES ($1, $2, $3, $4)
		ON CONFLICT (node) DO UPDATE SET hints = excluded.hints, size = excluded.size, ranges = excluded.ranges`,
		node, now.hints, now.size, now.ranges[:])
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
	return s.updateBacklogs(ctx, doing, func(_ Tx, backlogs backlogTable) error {
		for _, r := range ranges {
			change(backlogs.of(node), r)
		}
		return nil
	})
}

// DirtyRanges implements coord.BacklogStore.
func (s *Store) DirtyRanges(ctx context.Context, node string) ([]uint16, error) {
	var d backlog
	err := s.read(ctx, fmt.Sprintf("list dirty ranges of node %q", node), func(tx Tx) error {
		var ranges []byte
		_, err := tx.Get([]any{&ranges}, "SELECT ranges FROM backlogs WHERE node = $1", node)
		copy(d.ranges[:], ranges)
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
		"SELECT node, hints, ranges FROM backlogs ORDER BY node")
}

func scanBacklog(r Row) (found coord.HintBacklog, err error) {
	var ranges []byte
	err = r.Scan(&found.Node, &found.Hints, &ranges)
	for _, b := range ranges {
		found.DirtyRanges += bits.OnesCount8(b)
	}
	return found, err
}

// ConvertHints implements coord.BacklogStore.
func (s *Store) ConvertHints(ctx context.Context, limit int) error {
	// The limit is a literal, because Postgres may plan a scan of the whole table for a parameter.
	statement := fmt.Sprintf(`DELETE FROM hints WHERE (node, token, keyspace, key) IN
		(SELECT node, token, keyspace, key FROM hints ORDER BY node, token LIMIT %d) RETURNING node, token, size`, limit)
	return s.updateBacklogs(ctx, "convert stored hints", func(tx Tx, backlogs backlogTable) error {
		return tx(statement, [][]any{nil}, func(_ int, r Row) error {
			var node string
			var token, size int64
			err := r.Scan(&node, &token, &size)
			d := backlogs.of(node)
			d.hints--
			d.size -= size
			d.markDirty(coord.RangeOf(ring.Token(token) ^ 1<<63)) // The table has the highest bit flipped.
			return err
		})
	})
}
