package command

import (
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
)

// Collection is a decoded collection with at least one member.
type Collection interface{ Encode() []byte }

// Meter is the budget of a script. The methods do not return if the budget is used up.
type Meter interface {
	Spend(steps int)
	Allocate(bytes int)
}

// Draft is the working copy of the keys during one run of a command, a block or a script. A Draft keeps collections
// decoded, so a run decodes and encodes each collection once. The state of a changed collection has an empty Value.
type Draft struct {
	*coord.Draft
	Meter Meter // Meter pays for the work on collections, and is nil outside scripts.

	budget             *coord.Budget
	decoded            map[string]Collection
	handled, allocated int
	reread             int // reread is the bytes of the strings that Get has returned, less the bytes fetched.
}

// Atomically calls run with a new draft, and returns the changes and the reply. A refusal has no changes.
// The budget works as in coord.Draft, but pays for the work on a collection instead of for each access.
func Atomically(get func(string) (coord.State, bool), now time.Time, budget *coord.Budget, run func(*Draft) resp.Reply) (map[string]coord.Mutation, resp.Reply) {
	d := &Draft{budget: budget, decoded: map[string]Collection{}}
	d.Draft = coord.NewDraft(func(key string) (coord.State, bool) {
		found, ok := get(key)
		d.reread -= len(found.Value)
		return found, ok
	}, now, nil)
	reply := run(d)
	if budget != nil {
		budget.Reread += max(d.reread, 0)
	}
	if reply.IsRefusal() || budget.Spend(0) != nil {
		return nil, reply
	}
	changes := d.Changes()
	for key, change := range changes {
		if isCollection(change) && len(change.Value) == 0 {
			change.Value = d.decoded[key].Encode()
			changes[key] = change
		}
	}
	return changes, reply
}

// SingleKeyFunc returns the Func of a function that touches only one key.
func SingleKeyFunc(key string, run func(*Draft) resp.Reply) Func {
	return func(found *coord.State, now time.Time) (coord.Mutation, resp.Reply) {
		changes, reply := Atomically(func(string) (coord.State, bool) { return *found, true }, now, nil, run)
		return changes[key], reply
	}
}

func isCollection(m coord.Mutation) bool {
	return m.Kind == coord.MutationSet && m.Type != coord.TypeString
}

// accessBytes is the work of Get, apart from the value.
const accessBytes = 64

func (d *Draft) spend(bytes int) (affordable bool) {
	d.handled += bytes
	return d.budget.Spend(bytes) == nil
}

// Get returns the state of a key. Once the budget is used up, every key seems absent.
func (d *Draft) Get(key string) coord.State {
	found, work := d.Draft.Get(key), accessBytes
	if found.Type == coord.TypeString {
		work, d.reread = work+len(found.Value), d.reread+len(found.Value)
	}
	if !d.spend(work) {
		return coord.State{}
	}
	return found
}

// Apply changes a key. A change that sets a collection must keep the Value from Get, as a change of the expiry does.
func (d *Draft) Apply(key string, m coord.Mutation) {
	if m.Kind != coord.MutationNone && !isCollection(m) {
		delete(d.decoded, key)
		d.spend(len(m.Value))
	}
	d.Draft.Apply(key, m)
}

// Copy copies the value, the type and the expiry from one key to another key.
func (d *Draft) Copy(from, to string) {
	source := d.Get(from)
	if source.Type != coord.TypeString && len(source.Value) == 0 {
		source.Value = d.decoded[from].Encode()
		d.Charge(len(source.Value))
		d.Allocate(len(source.Value))
	}
	delete(d.decoded, to)
	d.Apply(to, coord.Mutation{Kind: coord.MutationSet, Value: source.Value, Type: source.Type, Expires: source.Expires})
}

// Decoded returns the collection that was last given to Keep for the key's current value, or nil.
func (d *Draft) Decoded(key string) Collection { return d.decoded[key] }

// Keep sets the decoded form of a key's value. To store a changed collection, the caller also applies an empty Value.
func (d *Draft) Keep(key string, c Collection) { d.decoded[key] = c }

// bytesPerStep is how many bytes of a collection one step of a script decodes or encodes.
const bytesPerStep = 16

// Charge counts work on a collection that takes as long as decoding so many bytes.
func (d *Draft) Charge(bytes int) {
	if d.spend(bytes); d.Meter != nil {
		d.Meter.Spend(bytes / bytesPerStep)
	}
}

// Allocate counts memory for a collection that may stay in use until the run ends.
func (d *Draft) Allocate(bytes int) {
	if d.allocated += bytes; d.Meter != nil {
		d.Meter.Allocate(bytes)
	}
}

// Handled returns the bytes of Charge, and of the strings that were read and written, as a measure of work.
func (d *Draft) Handled() int { return d.handled }

// Allocated returns the bytes of all calls of Allocate.
func (d *Draft) Allocated() int { return d.allocated }
