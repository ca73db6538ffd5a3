package pebble

import (
	"bytes"
	"context"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// VerifyIndexes builds all indexes again in memory, and returns the first difference from the stored ones.
// It fails with coord.ErrIndexIncomplete while an index is being built.
//
// VerifyIndexes is for tests with little data: writes wait until it returns, and its errors name keys.
func (n *Node) VerifyIndexes(ctx context.Context) error {
	return n.calls.run(ctx, 0, func() error {
		if len(n.indexer.incomplete()) > 0 {
			return coord.ErrIndexIncomplete
		}

		rebuilt := &layout.Batch{Batch: n.db.NewIndexedBatch()}
		defer rebuilt.Close() // The batch is never committed.
		namespaces := []byte{layout.Index, layout.Name, layout.Expiry, layout.Garbage}
		rebuilt.RemoveAll(namespaces...)
		add := func(at coord.Position, rec *record) (more bool, err error) {
			for _, index := range n.indexer.indexes {
				index.add(rebuilt, &at, rec)
			}
			return true, rebuilt.Err
		}
		if err := n.records.walk(ctx, n.db, coord.ScanRequest{Span: ring.Everything()}, add); err != nil {
			return err
		}

		for _, ns := range namespaces {
			if err := n.compareIndex(ns, rebuilt); err != nil {
				return fmt.Errorf("index %q: %w", ns, err)
			}
		}
		return nil
	})
}

// compareIndex returns the first difference between a stored namespace and its rebuilt form.
func (n *Node) compareIndex(ns byte, rebuilt pebble.Reader) error {
	missing := map[string][]byte{}
	err := layout.Each(rebuilt, ns, func(key, value []byte) error {
		missing[string(key)] = bytes.Clone(value)
		return nil
	})
	if err != nil {
		return err
	}

	err = layout.Each(n.db, ns, func(key, value []byte) error {
		want, wanted := missing[string(key)]
		delete(missing, string(key))
		// A damaged range of records is dropped unread. Entries that only name a key may stay, and mislead no reader.
		onlyNamesKey := ns == layout.Index || (ns == layout.Name && !n.names.HasHead(value))
		if !wanted && !onlyNamesKey {
			return fmt.Errorf("the entry %q belongs to no record", key)
		}
		if wanted && !bytes.Equal(value, want) {
			return fmt.Errorf("the entry %q is %x, want %x", key, value, want)
		}
		return nil
	})
	if err != nil {
		return err
	}

	for key := range missing {
		return fmt.Errorf("the entry %q is missing", key)
	}
	return nil
}
