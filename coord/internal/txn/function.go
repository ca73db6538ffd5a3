package txn

import (
	"bytes"
	"cmp"
	"fmt"
	"iter"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/receipt"
)

// maxDecideTime is how long a group runs functions before leaving the remaining members for a later group.
const maxDecideTime = 100 * time.Millisecond

// decision is the result of running the functions of a group's members, one after another.
type decision struct {
	g        *group
	now      time.Time
	outcomes []outcome
	changes  map[string]coord.Mutation // changes has the last change of each key.
	size     int                       // size is at least the size of the commit.
	// provisional has the version of each changed key. The real version is chosen only when the key is unlocked.
	// A provisional version differs from all real versions, which is all that a comparison needs.
	provisional map[string]coord.ChangeID
	read        map[*key]bool // read has the keys that a member has used.
	advanced    int           // advanced counts the members without an outcome that will probably have one in the next group.
	need        time.Duration // need is the time that a member must have left for the commit.
}

// outcome is what one member gets once the changes before it are committed.
type outcome struct {
	member  *member
	result  coord.TransactionResult
	err     error
	changes map[string]coord.Mutation
	missing keySet // missing has the keys that the function needs and the group has not read or locked.
	short   ranges // short has the ranges in which the function has read beyond the span.
	shared  int    // shared is the size of the values that were fetched, and charged, for an earlier member too.
}

// decide runs the members' functions. The result is nil if the group must go on without a commit. A member that needs
// further keys, or does not fit into the commit, has no outcome. That never happens to the first member, so no member starves.
func (g *group) decide(now time.Time) *decision {
	d := &decision{
		g: g, now: now, changes: map[string]coord.Mutation{},
		provisional: map[string]coord.ChangeID{}, read: map[*key]bool{},
	}
	// A commit takes two round trips and a synced write. A check takes one round trip, but may have been delayed.
	d.need = g.checkTook + min(2*g.checkTook, commitTrips*g.trip())
	began, writer := time.Now(), rand.Uint32()
	for _, r := range g.members {
		first := len(d.outcomes) == 0
		if !time.Now().Before(g.deadline) || !first && time.Since(began) > maxDecideTime {
			break
		}
		o, started := outcome{member: r}, time.Now()
		r.grow(0)
		if !r.do(func() error {
			d.run(&o)
			g.checkLimits(&o)
			if o.result.Committed && len(o.missing) == 0 {
				return r.inTime(d.need) // A member that fails only in seal makes the whole group check and decide again.
			}
			return nil
		}) {
			continue
		}
		r.slow = time.Since(started) > maxDecideTime
		if len(o.short) > 0 {
			o.short.lengthen()
			return nil
		}
		if known := len(r.Reads) + len(r.Writes); len(o.missing) > 0 {
			if r.do(func() error { return r.discover(o.missing, first) }) && first {
				g.index()
				if r.MayWrite() && !g.queue.extend(g, r) {
					g.postpone(func(*member) bool { return true }, r.room)
				}
				return nil
			}
			d.advanced += min(len(r.Reads)+len(r.Writes)-known, 1)
		} else if first || d.fits(&o) {
			d.add(o, coord.ChangeID{Timestamp: now.UnixNano(), Writer: writer, Part: uint32(len(d.outcomes))})
		} else if sizeOf(o.changes) <= coord.MaxChangedBytes/maxMembers {
			d.advanced++
		}
	}
	if !d.seal() {
		return nil
	}
	return d
}

// seal marks the members with changes as committing, so that they can no longer leave without doubt. seal fails if
// such a member has left, or lacks the time for the commit: later members may have seen that member's changes.
func (d *decision) seal() bool {
	g, sealed := d.g, len(d.outcomes) > 0
	for _, o := range d.outcomes {
		if r := o.member; o.result.Committed {
			sealed = r.do(func() error {
				err := r.inTime(d.need)
				r.committing = err == nil
				return err
			}) && sealed
		}
	}
	if !sealed {
		g.holdUp()
	}
	return sealed
}

// get returns the state of a collected key after the changes so far, as of d.now, by when a value may have expired.
func (d *decision) get(k *key) coord.State {
	found := k.state
	if change, changed := d.changes[k.name]; changed {
		found = change.State()
		found.Change = d.provisional[k.name]
	}
	s := coord.State{Change: found.Change, Age: found.Age}
	if found.Exists && (found.Expires == 0 || d.now.UnixNano() < found.Expires) {
		s.Exists, s.Value, s.Type, s.Expires = true, found.Value, found.Type, found.Expires
	}
	return s
}

// run runs a member's function, unless the response is already stored under the idempotency key.
func (d *decision) run(o *outcome) {
	r := o.member
	o.missing = keySet{}
	if r.receipt != "" {
		k, lifetime := d.g.byName[r.receipt], d.g.m.options.Receipts.Of(r.Stamp)
		switch stored := d.get(k); {
		case !k.writable && lifetime.MayHaveEnded(&stored, d.now):
			o.missing[r.receipt] = true // Locking the receipt shows the age, which a read does not.
			return
		case lifetime.Holds(&stored):
			o.result, o.err = r.recall(stored.Value)
			return
		}
	}
	changes, response, err := d.call(o)
	o.err = cmp.Or(o.err, err)
	if o.err != nil || len(o.missing) > 0 || len(o.short) > 0 {
		return
	}
	own, size := make(map[string]coord.Mutation, len(changes)+1), 0
	for name, change := range changes {
		if change.Kind == coord.MutationNone {
			continue
		}
		if coord.IsInternalKey(name) {
			o.err = r.add(name, true)
			return
		}
		// A key name that escaping has made longer than MaxKeyBytes counts towards the size limit with its excess.
		own[name], size = change, size+len(change.Value)+max(len(name)-coord.MaxKeyBytes, 0)
	}
	if size > coord.MaxChangedBytes {
		o.err = fmt.Errorf("%w: it stores %d bytes, want at most %d (%d MiB)",
			coord.ErrTransactionLimit, size, coord.MaxChangedBytes, coord.MaxChangedBytes>>20)
		return
	}
	if r.receipt != "" {
		if own[r.receipt], o.err = r.remember(response, d.g.m.options.Receipts, d.now); o.err != nil {
			return
		}
	}
	for name := range own {
		if _, known := r.keys[name]; !known || d.g.byName[name] == nil || !d.g.byName[name].writable {
			o.missing[name] = true
		}
	}
	o.changes, o.result = own, coord.TransactionResult{Response: response, Committed: len(own) > 0}
}

// call calls a member's function, and notes in o what the function has missed.
func (d *decision) call(o *outcome) (map[string]coord.Mutation, any, error) {
	r, g := o.member, d.g
	used := keySet{}
	defer r.forgetUnused(used)
	return r.Run(coord.ReadView{
		Now: d.now,
		Get: func(name string) (coord.State, bool) {
			if r.inRanges[name] {
				used[name] = true
			}
			if _, known := r.keys[name]; known && name != r.receipt && g.byName[name] != nil {
				return d.get(g.byName[name]), true
			}
			o.missing[name] = false
			return coord.State{}, false
		},
		Scan:  func(access *coord.RangeAccess) iter.Seq[*coord.Entry] { return g.ranges.scan(access, o) },
		Token: func(lease string) int64 { return tokenOf(&g.byName[coord.LeaseKey(lease)].state) },
	})
}

// fits reports whether an outcome can be a part of the decision. The response must not reveal the provisional version
// of a key that may end with that version, because a later comparison with the real version would fail.
func (d *decision) fits(o *outcome) bool {
	return d.size+sizeOf(o.changes) <= coord.MaxChangedBytes &&
		!slices.ContainsFunc(o.member.Versions, func(name string) bool {
			_, changed := d.changes[name]
			_, replaced := o.changes[name]
			return changed && !replaced
		})
}

func sizeOf(changes map[string]coord.Mutation) (size int) {
	for name, change := range changes {
		size += len(name) + len(change.Value)
	}
	return size
}

func (d *decision) add(o outcome, version coord.ChangeID) {
	for name := range o.member.keys {
		if k := d.g.byName[name]; k != nil {
			if d.read[k] {
				o.shared += len(d.get(k).Value)
			}
			d.read[k] = true
		}
	}
	for name, change := range o.changes {
		d.changes[name], d.provisional[name] = change, version
	}
	d.outcomes, d.size = append(d.outcomes, o), d.size+sizeOf(o.changes)
}

// adds reports whether the changes store new data, which full disks reject. The responses that are stored for idempotency
// keys count only if they exceed what the changes remove by more than coord.ShortValueBytes.
func (d *decision) adds() bool {
	growth := 0
	for name, change := range d.changes {
		before := &d.g.byName[name].state
		if !coord.IsInternalKey(name) && change.Adds(before) {
			return true
		}
		growth += len(change.Value) - len(before.Value)
	}
	return growth > coord.ShortValueBytes
}

// A receipt makes a transaction with an idempotency key take effect at most once. The receipt is one more key of the
// transaction, and so is committed together with the changes. The receipt's value is the fingerprint of the request,
// followed by the response.

// remember returns the change that stores the response under the member's idempotency key.
func (r *member) remember(response any, lifetime receipt.Lifetime, now time.Time) (coord.Mutation, error) {
	encoded := r.Encode(response)
	if len(encoded) > coord.MaxReceiptBytes {
		return coord.Mutation{}, fmt.Errorf("%w: its response has %d bytes, want at most %d with an idempotency key",
			coord.ErrTransactionLimit, len(encoded), coord.MaxReceiptBytes)
	}
	return lifetime.Set(append(bytes.Clone(r.Fingerprint[:]), encoded...), now), nil
}

// recall decodes the response that an earlier request with the same idempotency key has stored.
func (r *member) recall(stored []byte) (coord.TransactionResult, error) {
	encoded, same := bytes.CutPrefix(stored, r.Fingerprint[:])
	if !same {
		return coord.TransactionResult{}, coord.ErrIdempotencyConflict
	}
	response, err := r.Decode(encoded)
	if err != nil {
		return coord.TransactionResult{}, fmt.Errorf("response in the receipt of a transaction: %w", err)
	}
	return coord.TransactionResult{Response: response, Duplicate: true}, nil
}
