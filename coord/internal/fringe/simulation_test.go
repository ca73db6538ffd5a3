package fringe_test

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/fringe"
	"github.com/pairdb/coordinator/ops/test/support/tier"
)

// The simulation writes a random history to the replicas of one part, with lost and late messages, and then makes
// tries at random moments. A final one must show the committed state of its moment.

const (
	ms      = time.Millisecond
	history = 400 * ms
	never   = time.Hour
)

// version is one that a writer has sent. step counts the conditional changes of its key, and is 0 after a plain write.
type version struct {
	coord.LoggedVersion
	step int
}

// event is the arrival of a version at a replica.
type event struct {
	key              string
	arrived, durable time.Duration
	before, after    version
	passed           bool
}

// effect says from when on a value is that of its key.
type effect struct {
	at time.Duration
	coord.LoggedVersion
}

type world struct {
	*rand.Rand
	logs    [][]event
	effects map[string][]effect
}

func newWorld(seed uint64) *world {
	w := &world{Rand: rand.New(rand.NewPCG(seed, 159)), effects: map[string][]effect{}}
	w.logs = make([][]event, 3+2*w.IntN(2))
	for _, key := range []string{"a", "b"}[:w.IntN(3)] {
		w.writePlainly(key)
	}
	if w.IntN(3) > 0 {
		w.transact("x", "y")
	}
	for i := range w.logs {
		w.logs[i] = inOrderOfArrival(w.logs[i])
	}
	return w
}

func (w *world) within(most time.Duration) time.Duration { return time.Duration(w.Int64N(int64(most))) }

// delay is mostly short.
func (w *world) delay() time.Duration {
	return w.within([]time.Duration{ms, ms, ms, 30 * ms}[w.IntN(4)])
}

func (w *world) newValue(at time.Duration) version {
	return version{LoggedVersion: coord.LoggedVersion{
		Sum: w.Uint64(), Timestamp: int64(at), Value: w.Uint64(), Valued: true, Indexed: w.IntN(4) == 0,
	}}
}

// send returns when a majority has acknowledged a version. Unless it must succeed, that may be never.
func (w *world) send(key string, v version, at time.Duration, mustSucceed bool) time.Duration {
	var acks []time.Duration
	for i, n := range w.Perm(len(w.logs)) {
		if isNeeded := mustSucceed && i < coord.Majority(len(w.logs)); isNeeded || w.IntN(4) > 0 {
			e := event{key: key, arrived: at + w.delay(), after: v}
			e.durable = e.arrived + ms
			w.logs[n] = append(w.logs[n], e)
			acks = append(acks, e.durable)
		}
	}
	slices.Sort(acks)
	return append(acks, never, never, never)[coord.Majority(len(w.logs))-1]
}

func (w *world) writePlainly(key string) {
	for at := ms + w.within(40*ms); at < history; at += 1 + w.within([]time.Duration{2 * ms, 60 * ms}[w.IntN(2)]) {
		v := w.newValue(at)
		w.effects[key] = append(w.effects[key], effect{w.send(key, v, at, false), v.LoggedVersion})
	}
}

// transact locks some keys, commits, and unlocks them, again and again. A conditional write may follow an unlock.
func (w *world) transact(keys ...string) {
	current := map[string]version{}
	for at := ms + w.within(40*ms); at < history; at += w.within(60 * ms) {
		lock := w.Uint64()
		locked := at
		for _, key := range keys {
			v := current[key]
			v.Sum = w.Uint64()
			v.Timestamp = int64(at)
			v.Lock = lock
			locked = max(locked, w.send(key, v, at, true))
		}

		for _, key := range keys {
			unlocked := locked + w.delay()
			v := current[key]
			v.Sum = w.Uint64()
			v.Timestamp = int64(unlocked)
			if w.IntN(4) > 0 {
				v = w.newValue(unlocked)
				v.step = current[key].step + 1
				w.effects[key] = append(w.effects[key], effect{locked, v.LoggedVersion})
			}
			ended := w.send(key, v, unlocked, true)
			if w.IntN(3) == 0 {
				step := v.step + 1
				v = w.newValue(ended)
				v.step = step
				ended = w.send(key, v, ended, true)
				w.effects[key] = append(w.effects[key], effect{ended, v.LoggedVersion})
			}
			current[key] = v
			at = max(at, ended)
		}
	}
}

func inOrderOfArrival(log []event) []event {
	slices.SortFunc(log, func(a, b event) int { return cmp.Compare(a.arrived, b.arrived) })
	held := map[string]version{}
	for i := range log {
		e := &log[i]
		e.before = held[e.key]
		e.passed = e.after.Timestamp < e.before.Timestamp
		if !e.passed {
			held[e.key] = e.after
		}
	}
	return log
}

// held returns the versions of a replica at a time.
func (w *world) held(node int, at time.Duration) map[string]version {
	held := map[string]version{}
	for _, e := range w.logs[node] {
		if e.arrived <= at && !e.passed {
			held[e.key] = e.after
		}
	}
	return held
}

// changes returns what a replica has logged up to a time, as far as a test selects it.
func (w *world) changes(node int, at time.Duration, selects func(event) bool) (changes []coord.LoggedChange) {
	for _, e := range w.logs[node] {
		if e.arrived <= at && selects(e) {
			changes = append(changes, coord.LoggedChange{
				Key: e.key, Age: max(at-e.durable, 0), Before: e.before.LoggedVersion, After: e.after.LoggedVersion,
				Passed: e.passed, Skips: e.after.step > e.before.step+1,
			})
		}
	}
	return changes
}

func (w *world) witness(node int, moment, at time.Duration, executes bool) fringe.Witness {
	witness := fringe.Witness{Parts: []coord.Part{0}, Took: at - moment + w.within(ms)}
	witness.Reach = []time.Duration{5 * ms, 50 * ms, history}[w.IntN(3)]
	witness.Changes = w.changes(node, at, func(e event) bool { return at-e.durable < witness.Reach })
	witness.Digests = []uint64{0}
	for key, v := range w.held(node, at) {
		witness.Digests[0] ^= v.Sum
		if executes && v.Lock != 0 {
			locked := coord.LockedVersion{Key: key, Timestamp: v.Timestamp, Value: v.Value, Lock: v.Lock}
			witness.Locks = append(witness.Locks, locked)
		}
	}
	return witness
}

// try makes a try, and returns an error if it is final and wrong.
func (w *world) try() (final bool, _ error) {
	moment := w.within(history)
	nodes := w.Perm(len(w.logs))[:coord.Majority(len(w.logs))]
	opened := moment + w.delay()
	var witnesses []fringe.Witness
	reported := make([]time.Duration, len(nodes))
	for i, node := range nodes {
		reported[i] = moment + w.delay()
		if i == 0 {
			reported[i] = opened + w.within(ms)
		}
		witnesses = append(witnesses, w.witness(node, moment, reported[i], i == 0))
	}

	index := coord.Rows{Index: 1, Fixed: []string{""}}
	t := fringe.Open(fringe.Setup{Ranges: []coord.Rows{index}, At: int64(moment)}, witnesses)
	for polls := 0; t.Stage() == fringe.Awaiting && polls < 20; polls++ {
		changes := make([][]coord.LoggedChange, len(nodes))
		for i, node := range nodes {
			since := reported[i]
			reported[i] += w.within(10 * ms)
			changes[i] = w.changes(node, reported[i], func(e event) bool { return e.arrived > since })
		}
		t.Fetched(changes, true)
	}
	if t.Stage() != fringe.Final {
		return false, nil
	}
	return true, w.check(w.held(nodes[0], opened), moment)
}

func (w *world) check(snapshot map[string]version, moment time.Duration) error {
	for key, effects := range w.effects {
		var want coord.LoggedVersion
		for _, e := range effects {
			if e.at <= moment && e.Timestamp > want.Timestamp {
				want = e.LoggedVersion
			}
		}
		if got := snapshot[key]; (got.Indexed || want.Indexed) && got.Value != want.Value {
			return fmt.Errorf("at %v, the snapshot has %s as %+v, want %+v", moment, key, got, want)
		}
	}
	return nil
}

const triesPerSeed = 20

// simulate returns how many tries of a seed were final.
func simulate(seed uint64) (finals int, _ error) {
	w := newWorld(seed)
	for range triesPerSeed {
		final, err := w.try()
		if err != nil {
			return 0, fmt.Errorf("seed %d: %w", seed, err)
		}
		if final {
			finals++
		}
	}
	return finals, nil
}

func TestQuery_FinalTryShowsItsMoment(t *testing.T) {
	run := func(t *testing.T, seeds int) {
		finals := 0
		for seed := range seeds {
			n, err := simulate(uint64(seed))
			if err != nil {
				t.Fatal(err)
			}
			finals += n
		}
		if tries := seeds * triesPerSeed; finals < tries/5 {
			t.Errorf("only %d of %d tries are final", finals, tries)
		}
	}
	t.Run("quick", func(t *testing.T) { run(t, 500) })
	t.Run("long", func(t *testing.T) {
		tier.Long(t)
		run(t, 20_000)
	})
}
