package pebble

import (
	"bytes"
	"cmp"
	"context"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// checker asserts the node's invariants, just before the state changes that they are about. Its errors wrap
// coord.ErrInvariant and coord.ErrReplicaRejected, and are reported as warnings too, because a quorum may hide them.
type checker struct {
	horizon *horizon
	warn    func(error)

	// The remaining fields are for the checks that read the disk.
	thorough bool // thorough is NodeOptions.CheckInvariants.
	records  *records
	indexes  []index
	draft    func(func(*writer) error) error
}

// violated reports an invariant that does not hold for the key with a token. The key itself may be a tenant's secret.
func (c *checker) violated(token ring.Token, format string, args ...any) error {
	err := coord.Invariant("at token %016x: %s", uint64(token), fmt.Sprintf(format, args...))
	c.warn(err)
	return fmt.Errorf("%w: %w", coord.ErrReplicaRejected, err)
}

// checkAccept precedes the storing of a call's version over the current one, under a promised ballot.
func (c *checker) checkAccept(call *coord.Call, current *coord.Head, promised coord.Ballot) error {
	incoming := &call.Version.Head
	switch {
	case incoming.Compare(current) <= 0:
		return c.violated(call.Token, "version %v would replace version %v", incoming.Ballot(), current.Ballot())
	case call.Intent != coord.IntentRepair && incoming.Ballot().Compare(promised) < 0:
		return c.violated(call.Token, "version %v would break the promise of %v", incoming.Ballot(), promised)
	}
	return nil
}

// checkPromise precedes the response to a prepare that has replaced the promise of an earlier ballot.
func (c *checker) checkPromise(call *coord.Call, earlier coord.Ballot) error {
	if ballot := call.Version.Ballot(); ballot.Compare(earlier) < 0 {
		return c.violated(call.Token, "the promise would fall from %v to %v", earlier, ballot)
	}
	return nil
}

// checkChange precedes every change of a record.
func (c *checker) checkChange(w *writer, ch *change) error {
	key := &ch.before.key
	after := ch.after
	switch {
	case !w.kind.numbered():
		// Readers would not wait for the commit, and coordinators would not notice its loss.
		return c.violated(key.Token, "a commit without a number would change a record")
	case after.key != *key:
		return c.violated(key.Token, "a change would lead from one key to another")
	case after.size != len(ch.value) || (after.size > 0 && !after.head.HasValue()):
		return c.violated(key.Token, "version %v of %d bytes would get a value of %d bytes",
			after.head.Ballot(), after.size, len(ch.value))
	}

	if c.thorough {
		return c.checkStored(ch.before)
	}
	return nil
}

// checkForget precedes the drop of a stamped key. Above the horizon, a late retry would find no record, and repeat
// its write.
func (c *checker) checkForget(key *coord.Position) error {
	horizon := c.horizon.current.Load()
	if end := coord.StampOf(key.Key).End(); end > horizon {
		return c.violated(key.Token, "a key that ends at %d would be forgotten, above the horizon %d", end, horizon)
	}
	return nil
}

// checkStored compares the version on which a change builds, which is mostly from the cache, with the record and with
// the entries of the complete indexes. What cannot be read proves nothing, and is the scrub's business.
func (c *checker) checkStored(e *entry) error {
	db := c.records.db
	rec, err := c.records.get(db, layout.AppendKey(nil, layout.Record, &e.key))
	if err != nil {
		return nil
	}
	if rec.head.Compare(&e.head) != 0 || rec.head.Stripped != e.head.Stripped || rec.size != e.size {
		return c.violated(e.key.Token, "a change builds on version %v of %d bytes, but the record has %v of %d bytes",
			e.head.Ballot(), e.size, rec.head.Ballot(), rec.size)
	}
	if !rec.head.Exists() {
		return nil
	}

	return c.draft(func(want *writer) error {
		for _, x := range c.indexes {
			if len(x.next()) == 0 {
				x.apply(want, creationOf(e.key, &rec))
			}
		}
		for entries := want.Reader(); ; {
			_, entry, value, found, err := entries.Next()
			if !found {
				return err
			}
			stored, err := layout.Get(db, entry)
			if err == nil && (stored == nil || !bytes.Equal(stored, value)) {
				return c.violated(e.key.Token, "index %q lacks the entry of version %v", entry[0], e.head.Ballot())
			}
		}
	})
}

// VerifyIndexes builds all indexes again in memory, and returns the first difference from the stored ones.
// It fails with coord.ErrIndexIncomplete while an index is being built.
//
// VerifyIndexes is for tests with little data: writes wait until it returns, and its errors name keys.
func (n *Node) VerifyIndexes(ctx context.Context) error {
	return n.tasks.run(ctx, 0, func(cs *criticalSection) error {
		if len(n.indexer.incomplete(cs)) > 0 {
			return coord.ErrIndexIncomplete
		}
		return cs.draft(func(rebuilt *writer) error {
			return cmp.Or(verifyIndexes(ctx, n.records, n.indexer.indexes, rebuilt), n.secondary.verify(ctx, rebuilt))
		})
	})
}

func verifyIndexes(ctx context.Context, s *records, indexes []index, rebuilt *writer) error {
	for _, x := range indexes {
		rebuilt.RemoveAll(x.namespace())
	}
	add := func(at coord.Position, rec *record) (more bool, err error) {
		for _, x := range indexes {
			x.apply(rebuilt, creationOf(at, rec))
		}
		return true, rebuilt.Err
	}
	if err := s.walk(ctx, s.db, coord.ScanRequest{Span: ring.Everything()}, add); err != nil {
		return err
	}

	for _, x := range indexes {
		lenient, _ := x.(lenientIndex)
		if err := compareIndex(x.namespace(), lenient, s.db, rebuilt); err != nil {
			return fmt.Errorf("index %q: %w", x.namespace(), err)
		}
	}
	return nil
}

// lenientIndex is an index that keeps the entries of lost records, as far as they mislead no reader.
type lenientIndex interface {
	// harmless reports whether an entry with the given value may outlive its record.
	harmless(value []byte) bool
}

// compareIndex returns the first difference between a stored index and its rebuilt form. lenient may be nil.
func compareIndex(namespace byte, lenient lenientIndex, stored, rebuilt pebble.Reader) error {
	missing := map[string][]byte{}
	err := layout.Each(rebuilt, namespace, func(key, value []byte) error {
		missing[string(key)] = bytes.Clone(value)
		return nil
	})
	if err != nil {
		return err
	}

	err = layout.Each(stored, namespace, func(key, value []byte) error {
		want, wanted := missing[string(key)]
		delete(missing, string(key))
		if !wanted && (lenient == nil || !lenient.harmless(value)) {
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
