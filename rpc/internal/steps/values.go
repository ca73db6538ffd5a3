package steps

import (
	"bytes"
	"fmt"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/collection"
)

// pendingValue is a value that was read, with its fields in the response.
type pendingValue struct {
	*coord.Entry
	value   *[]byte
	omitted *bool
}

// addValues puts the values that fit into room bytes into the response, and marks the others as omitted.
// It fails if the changes delete or overwrite an omitted value, because nobody could read that value afterwards.
func addValues(view coord.ReadView, values []pendingValue, changes map[string]coord.Mutation, room int) error {
	if len(values) == 0 {
		return nil
	}
	space := valueSpace{left: room, tooLarge: map[string]bool{}}

	// The values that the changes remove get their room first. The client can read all others later.
	optional := make([]pendingValue, 0, len(values))
	returned := map[string]bool{} // returned has the keys whose value from before the transaction is in the response.
	for _, v := range values {
		if !v.removedBy(changes) || (returned[v.Key] && !v.written()) {
			optional = append(optional, v)
			continue
		}
		if !space.addRemoved(view, v) {
			return fmt.Errorf("%w: it reads %q and then deletes or overwrites it, but the response has no room for "+
				"the value (%d MiB in all, or %d KiB of values with an idempotency key, which the clients add); "+
				"read the key first, and then delete or write it if its version is unchanged, as transact does",
				coord.ErrTransactionLimit, v.Key, ResponseBytes>>20, RememberedBytes>>10)
		}
		if !v.written() {
			returned[v.Key] = true
		}
	}

	for _, v := range optional {
		space.add(v)
	}
	return nil
}

// addUnremembered puts the omitted values that fit into room bytes into a response, once its receipt is stored.
// Only a retry lacks them then.
func addUnremembered(values []pendingValue, room int) {
	space := valueSpace{left: room, tooLarge: map[string]bool{}}
	for _, v := range values {
		if *v.omitted {
			space.add(v)
		}
	}
}

// written reports whether an earlier step of the same transaction has written the value.
func (v pendingValue) written() bool { return v.Change == coord.ChangeID{} }

// removedBy reports whether a transaction's changes delete or overwrite the value.
func (v pendingValue) removedBy(changes map[string]coord.Mutation) bool {
	last, changed := changes[v.Key]
	if !changed {
		return false
	}
	isLastWrite := v.written() && last.Kind == coord.MutationSet && bytes.Equal(last.Value, v.Value)
	return !isLastWrite
}

// valueSpace is the room for values in a response.
type valueSpace struct {
	left     int
	tooLarge map[string]bool // tooLarge has the collections that did not fit, so that they are not encoded again.
}

// addRemoved is add for a value that the transaction removes. A scan may have left out such a value, after it has
// spent the room on others. The key's lock brings the value then.
func (s *valueSpace) addRemoved(view coord.ReadView, v pendingValue) bool {
	if !v.Omitted {
		return s.add(v)
	}
	if state, locked := view.Get(v.Key); locked {
		v.Entry = &coord.Entry{Key: v.Key, State: state}
		return s.add(v)
	}

	// The function runs again once the key is locked. Locking is in vain if the scan shows that the value cannot fit.
	if v.Type == coord.TypeString {
		s.left -= v.Size
	}
	return s.left >= 0
}

// add puts a value into the response or marks it as omitted, and reports whether the value has fit.
func (s *valueSpace) add(v pendingValue) bool {
	isCollection := v.Type != coord.TypeString
	if v.Omitted || (isCollection && s.tooLarge[v.Key]) {
		*v.omitted = true
		return false
	}
	*v.value, *v.omitted = collection.Show(v.Type, v.Value, s.left)
	s.left -= len(*v.value)
	if *v.omitted && isCollection {
		s.tooLarge[v.Key] = true
	}
	return !*v.omitted
}
