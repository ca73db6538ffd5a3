package sqlstore

import (
	"context"
	"fmt"
	"math"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/headcodec"
	"github.com/pairdb/coordinator/ring"
)

// fromToken maps a token to a signed SQL integer, preserving the order of tokens.
func fromToken(t ring.Token) int64 { return int64(uint64(t) ^ 1<<63) }
func toToken(n int64) ring.Token   { return ring.Token(uint64(n) ^ 1<<63) }

// nanos returns t in Unix nanoseconds, or the nearest number if t is out of range.
func nanos(t time.Time) int64 {
	switch {
	case t.Before(time.Unix(0, math.MinInt64)):
		return math.MinInt64
	case t.After(time.Unix(0, math.MaxInt64)):
		return math.MaxInt64
	}
	return t.UnixNano()
}

func fromNanos(n int64) time.Time { return time.Unix(0, n).UTC() }

// hintKey identifies a hint. The store has at most one hint for each node and key.
type hintKey struct {
	node string
	coord.Position
}

func keyOf(h *coord.Hint) hintKey {
	return hintKey{h.Node, coord.Position{Token: h.Token, Keyspace: h.Keyspace, Key: h.Key}}
}

const whereKey = " WHERE node = $1 AND token = $2 AND keyspace = $3 AND key = $4"

func (k hintKey) args() []any { return []any{k.node, fromToken(k.Token), k.Keyspace, k.Key} }

// storedHint is the version metadata and the size of a stored hint. The zero value means that no hint is stored.
type storedHint struct {
	head coord.Head
	size int64
}

// findHints returns the metadata and size of the hints that are already stored for the given hints' nodes and keys.
func findHints(tx Tx, hints []coord.Hint) (map[hintKey]storedHint, error) {
	found := make(map[hintKey]storedHint, len(hints))
	keys := make([][]any, len(hints))
	for i := range hints {
		keys[i] = keyOf(&hints[i]).args()
	}
	err := tx("SELECT head, size FROM hints"+whereKey, keys, func(i int, r Row) error {
		var head []byte
		var s storedHint
		err := r.Scan(&head, &s.size)
		if err == nil {
			s.head, err = decodeHead(head, hints[i].Node, hints[i].Key)
		}
		found[keyOf(&hints[i])] = s
		return err
	})
	return found, err
}

func decodeHead(b []byte, node, key string) (coord.Head, error) {
	head, rest, err := headcodec.DecodeHead(b, nil)
	if err == nil && len(rest) > 0 {
		err = fmt.Errorf("%w: %d trailing bytes after the version", coord.ErrCorrupt, len(rest))
	}
	if err != nil {
		return coord.Head{}, fmt.Errorf("stored hint for node %q and key %q: %w", node, key, err)
	}
	return head, nil
}

// maxHintKeyBytes keeps a hint within the 2,704 bytes that PostgreSQL allows for a row of an index. Only keys that grew
// by escaping (keyname.Stored) are longer. Such a key gets no hint, and its token range is marked for repair instead.
const maxHintKeyBytes = 2 << 10

// PutHints implements coord.Hints. A hint that would exceed the store's size limits is dropped, and the key's token
// range is marked for repair. An earlier hint for the same key then stays.
func (s *Store) PutHints(ctx context.Context, coordinator string, hints []coord.Hint) error {
	doing := fmt.Sprintf("put %d hints", len(hints))
	for i := range hints {
		if h := &hints[i]; !h.Version.Exists() {
			return fmt.Errorf("%s: the hint for node %q and key %q has no version", doing, h.Node, h.Key)
		}
	}
	return s.updateBacklogs(ctx, doing, func(tx Tx, backlogs backlogTable) error {
		stored, err := findHints(tx, hints)
		if err != nil {
			return err
		}
		changed := map[hintKey]*coord.Hint{}
		count, size := backlogs.total()
		for i := range hints {
			h := &hints[i]
			old := stored[keyOf(h)]
			if old.head.Compare(&h.Version.Head) >= 0 {
				continue
			}
			more, grown := int64(1), h.Size()-old.size
			if old.head.Exists() {
				more = 0
			}
			d := backlogs.of(h.Node)
			if len(h.Key) > maxHintKeyBytes || more > 0 && count >= s.maxHints || grown > 0 && size+grown > s.maxHintBytes {
				d.markDirty(coord.RangeOf(h.Token))
				continue
			}
			stored[keyOf(h)] = storedHint{h.Version.Head, h.Size()}
			changed[keyOf(h)] = h
			count += more
			size += grown
			d.add(more, grown)
		}
		return s.writeHints(tx, coordinator, changed)
	})
}

func (s *Store) writeHints(tx Tx, coordinator string, hints map[hintKey]*coord.Hint) error {
	rows := make([][]any, 0, len(hints))
	for k, h := range hints {
		value := h.Version.Value
		if value == nil {
			value = []byte{} // A nil slice would be stored as NULL.
		}
		committed := 0
		if h.Committed {
			committed = 1
		}
		rows = append(rows, append(k.args(), coordinator, nanos(h.Since), h.Size(), headcodec.AppendHead(nil, &h.Version.Head), value, committed))
	}
	return tx(`INSERT INTO hints (node, token, keyspace, key, coordinator, stored, since, size, head, value, committed)
		VALUES ($1, $2, $3, $4, $5, `+s.dialect.Now+`, $6, $7, $8, $9, $10)
		ON CONFLICT (node, token, keyspace, key) DO UPDATE SET coordinator = excluded.coordinator, stored = excluded.stored,
		since = excluded.since, size = excluded.size, head = excluded.head, value = excluded.value,
		committed = excluded.committed`, rows, nil)
}

// Hints implements coord.Hints.
func (s *Store) Hints(ctx context.Context, node, coordinator string, orphanedBefore time.Time, after *coord.Position, limit int, maxBytes int64) (hints []coord.Hint, err error) {
	if after == nil {
		after = &coord.Position{} // The zero position precedes every hint.
	}
	const page = ` FROM hints WHERE node = $1 AND (coordinator = $2 OR stored < $3) AND (token, keyspace, key) > ($4, $5, $6)
		ORDER BY token, keyspace, key LIMIT $7`
	args := []any{node, coordinator, nanos(orphanedBefore), fromToken(after.Token), after.Keyspace, after.Key, max(limit, 0)}
	err = s.read(ctx, fmt.Sprintf("list hints for node %q", node), func(tx Tx) error {
		// The hints' sizes are read first, so that no further values are fetched once their total exceeds maxBytes.
		sizes, err := list(tx, scanValue[int64], "SELECT size"+page, args...)
		if err != nil {
			return err
		}
		fit := 0
		for size := int64(0); fit < len(sizes) && size <= maxBytes; fit++ {
			size += sizes[fit]
		}
		hints, err = list(tx, func(r Row) (coord.Hint, error) {
			h := coord.Hint{Node: node}
			var token, since, committed int64
			var head []byte
			err := r.Scan(&token, &h.Keyspace, &h.Key, &since, &head, &h.Version.Value, &committed)
			if err == nil {
				h.Version.Head, err = decodeHead(head, node, h.Key)
			}
			h.Token, h.Since, h.Committed = toToken(token), fromNanos(since), committed != 0
			return h, err
		}, "SELECT token, keyspace, key, since, head, value, committed"+page, append(args[:6:6], fit)...)
		return err
	})
	if err != nil {
		return nil, err
	}
	return hints, nil
}

// DropHints implements coord.Hints.
func (s *Store) DropHints(ctx context.Context, hints []coord.Hint) error {
	return s.updateBacklogs(ctx, fmt.Sprintf("drop %d hints", len(hints)), func(tx Tx, backlogs backlogTable) error {
		stored, err := findHints(tx, hints)
		if err != nil {
			return err
		}
		var gone [][]any
		for i := range hints {
			h := &hints[i]
			found := stored[keyOf(h)]
			if !found.head.Exists() || found.head.Compare(&h.Version.Head) > 0 {
				continue
			}
			gone = append(gone, keyOf(h).args())
			backlogs.of(h.Node).add(-1, -found.size)
			delete(stored, keyOf(h))
		}
		return removeHints(tx, gone)
	})
}

func removeHints(tx Tx, keys [][]any) error {
	return tx("DELETE FROM hints"+whereKey, keys, nil)
}

// ExpireHints implements coord.Hints.
func (s *Store) ExpireHints(ctx context.Context, before time.Time, limit int) (int, error) {
	var gone [][]any
	err := s.updateBacklogs(ctx, "expire hints from before "+before.UTC().Format(time.RFC3339), func(tx Tx, backlogs backlogTable) error {
		for node, d := range backlogs {
			err := tx("SELECT token, keyspace, key, size FROM hints WHERE node = $1 AND since < $2 ORDER BY since LIMIT $3",
				[][]any{{node, nanos(before), max(limit-len(gone), 0)}}, func(_ int, r Row) error {
					var token, size int64
					var keyspace, key string
					err := r.Scan(&token, &keyspace, &key, &size)
					gone = append(gone, []any{node, token, keyspace, key})
					d.add(-1, -size)
					d.markDirty(coord.RangeOf(toToken(token)))
					return err
				})
			if err != nil {
				return err
			}
		}
		return removeHints(tx, gone)
	})
	if err != nil {
		return 0, err
	}
	return len(gone), nil
}
