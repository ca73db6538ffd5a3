package txn

import (
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/pairdb/coordinator/coord"
)

// A lock writes the key's value again, and so does the unlock after a failure. So a transaction finds out that it
// exceeds a limit before it locks large values.

var errLargeValues = fmt.Errorf("%w: want keys whose values have at most %d bytes (%d MiB)",
	coord.ErrTransactionLimit, coord.MaxCollectedBytes, coord.MaxCollectedBytes>>20)

// memory is what a member holds of its tenant's memory, until it ends.
type memory struct {
	coord.Reservation
	collected, scanned, changed int
}

// hold sets one part of the member's memory, and fails if the tenant has no room. The caller holds tx.mutex.
func (tx *member) hold(part *int, bytes int) error {
	*part = bytes
	return tx.memory.Grow(tx.memory.collected + tx.memory.scanned + tx.memory.changed)
}

// lockableBytes returns the size of the largest value that the next operation on the key may lock.
//
// A member can exceed coord.MaxCollectedBytes only if a value exceeds its key's equal share of that limit. The first
// collect only reads such a value. The next collect locks it, if the sum of all values has turned out to fit.
func (k *key) lockableBytes() int {
	if k.measured {
		return math.MaxInt
	}
	keys := 1
	for _, tx := range k.users {
		keys = max(keys, len(tx.keys))
	}
	if keys > minWindow {
		// Large values are locked only once initialWindow knows of them.
		return min(coord.MaxCollectedBytes/keys, largeValue)
	}
	return coord.MaxCollectedBytes / keys
}

// measure keeps the state that a collect has found, and ends the members whose values have become too large.
func (k *key) measure(found *coord.State) {
	k.state = *found
	k.measured = true
	if found.Len() == 0 {
		return
	}
	for _, tx := range k.users {
		tx.grow(found.Len()) // A value that a round has left out counts too, or the limit would depend on the path.
	}
}

// forget drops a stale state, or the key would count twice towards the members' limit of bytes.
func (k *key) forget() {
	for _, tx := range k.users {
		tx.size -= k.state.Len()
	}
	k.state = coord.State{}
	k.collected = false
}

// initialWindow returns how many keys a collect begins with. The window is small if a scan or an earlier collect has
// shown a large value, because many such locks at once overflow the queue of a storage node, in every retry too.
func (b *batch) initialWindow() int {
	for _, k := range b.keys {
		if !k.collected && k.state.Len() > largeValue {
			return minWindow
		}
	}
	isLarge := func(e *coord.Entry) bool { return e.Size > largeValue }
	for _, s := range b.ranges {
		if s.access.Deletes && s.span != nil && slices.ContainsFunc(s.span.Entries, isLarge) {
			return minWindow
		}
	}
	return firstWindow
}

// checkLimits ends a run that lacks only keys which it deletes in its ranges, if locking these keys would be in vain.
// The scans have shown the keys and their sizes, so the run after the locks would exceed the same limit.
func (b *batch) checkLimits(o *outcome) {
	if len(b.ranges) == 0 || len(o.missing) == 0 || len(o.shortRanges) > 0 {
		return
	}
	for name := range o.missing {
		if !o.member.deletes(name) {
			return // Once the function sees this key, it may decide otherwise.
		}
	}

	switch {
	case errors.Is(o.err, coord.ErrTransactionLimit):
		// The run itself has exceeded a limit.
	case b.bytesWith(o.member, o.missing) > coord.MaxCollectedBytes:
		o.err = fmt.Errorf("%w; set a limit, and advance start past last_key", errLargeValues)
	default:
		return
	}

	// Without missing keys, the error is the member's outcome.
	o.missing = nil
	o.changes = nil
	o.result = coord.TransactionResult{}
}

// bytesWith returns the total size of a member's values, once it has also collected some keys of its ranges.
func (b *batch) bytesWith(tx *member, found keySet) (total int) {
	sizes := map[string]int{} // Ranges may overlap each other and the member's keys, but a key counts once.
	for _, s := range b.ranges {
		if s.span == nil {
			continue
		}
		for _, e := range s.span.Entries {
			if _, wanted := found[e.Key]; wanted {
				sizes[e.Key] = e.Size
			}
		}
	}
	for name := range tx.keys {
		if k := b.key(name); k != nil {
			sizes[name] = len(k.state.Value)
		}
	}

	for _, size := range sizes {
		total += size
	}
	return total
}
