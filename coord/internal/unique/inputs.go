package unique

import (
	"fmt"
	"hash/maphash"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// A transaction commits only if a run takes the values that were searched for the run before. Package txn keeps its
// keys from changing in between. But a script can also compute a value from the time. So once the values have shifted,
// a run that finds the same keys as the last one also gets the same time.
//
// A run that finds other keys gets the present time, or it could store an earlier time than one that it has read.

// maxShifts is how often the values of a transaction may shift.
const maxShifts = 32

var errShifting = fmt.Errorf("%w: the unique values of the transaction have changed %d times during their searches, "+
	"because other requests keep changing the keys from which it computes them", coord.ErrContention, maxShifts)

// inputs is what a run of the function has seen.
type inputs struct {
	now  time.Time
	seed maphash.Seed
	keys map[string]content
}

// content stands for the state of a key. It has no version, because those within a batch are provisional.
type content struct {
	exists    bool
	valueType coord.ValueType
	expires   int64
	valueHash uint64
}

// show returns the view for the function, and the set to which that view adds the keys that are read.
func (t *transaction) show(view coord.ReadView) (shown coord.ReadView, read map[string]bool) {
	if len(t.searches) == 0 {
		return view, nil // Most transactions never search, and pay nothing.
	}

	// Otherwise the members of a batch would compute the same value from the time, and all but one would be refused.
	shown = view
	shown.Now = view.Now.Add(time.Duration(view.Place) * time.Microsecond)
	if t.shifted != nil && t.shifted.recurIn(view) {
		shown.Now = t.shifted.now
	}
	read = map[string]bool{}
	shown.Get = func(key string) (coord.State, bool) {
		read[key] = true
		return view.Get(key)
	}
	shown.Head = shown.Get
	return shown, read
}

// noteShift remembers the inputs of a run whose values have shifted, unless they are nil.
func (t *transaction) noteShift(seen *inputs) error {
	if seen == nil {
		return nil
	}
	t.shifted = seen
	t.shifts++
	if t.shifts == maxShifts {
		return errShifting
	}
	return nil
}

func inputsOf(view coord.ReadView, read map[string]bool, now time.Time) *inputs {
	in := &inputs{now: now, seed: maphash.MakeSeed(), keys: make(map[string]content, len(read))}
	for key := range read {
		in.keys[key] = in.contentOf(view, key)
	}
	return in
}

// recurIn reports whether a view has the same keys.
func (in *inputs) recurIn(view coord.ReadView) bool {
	for key, seen := range in.keys {
		if in.contentOf(view, key) != seen {
			return false
		}
	}
	return true
}

func (in *inputs) contentOf(view coord.ReadView, key string) content {
	state, _ := view.Get(key) // Without the key, the engine ignores this run.
	return content{state.Exists, state.Type, state.Expires, maphash.Bytes(in.seed, state.Value)}
}
