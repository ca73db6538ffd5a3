package acceptor

import (
	"errors"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

func TestPromises(t *testing.T) {
	wall := time.Unix(1000, 0)
	second := int64(time.Second)
	at := func(s int64, id string) coord.Ballot {
		return coord.Ballot{Timestamp: wall.UnixNano() + s, Writer: coord.Writer{ID: id, Incarnation: 1}}
	}
	key := &coord.Position{Token: 1, Keyspace: "t", Key: "k"}
	other := &coord.Position{Token: 2, Keyspace: "t", Key: "other"}
	prepare := func(
		p *Promises, k *coord.Position, b coord.Ballot, held *coord.Head, lowWater int64, now time.Duration,
	) *coord.PreemptedError {
		t.Helper()
		_, err := p.Prepare(k, b, coord.IntentWrite, false, held, lowWater, now, 10*time.Millisecond)
		preempted := (*coord.PreemptedError)(nil)
		if err != nil && !errors.As(err, &preempted) {
			t.Fatal(err)
		}
		return preempted
	}
	clock := func() time.Time { return wall }
	p := NewPromises(0, clock, time.Minute)
	preempted := prepare(p, key, at(5, "a"), new(coord.Head), 0, 0)
	if preempted != nil || p.Of(key) != at(5, "a") || p.Of(other) != (coord.Ballot{}) {
		t.Fatalf("promised %v and %v, error %v", p.Of(key), p.Of(other), preempted)
	}
	if err := prepare(p, key, at(9, "b"), new(coord.Head), 0, 5*time.Millisecond); err == nil || !err.Busy {
		t.Errorf("a second ballot at the same time: %v, want busy", err)
	}
	p.Release(key, at(5, "a"))
	preempted = prepare(p, key, at(4, "b"), new(coord.Head), 0, 5*time.Millisecond)
	if preempted == nil || preempted.Busy || preempted.Above != at(5, "").Timestamp {
		t.Errorf("a lower ballot: %+v", preempted)
	}
	held := &coord.Head{Timestamp: at(7, "").Timestamp, Writer: coord.Writer{ID: "c", Incarnation: 1}}
	if err := prepare(p, key, at(7, "b"), held, 0, 5*time.Millisecond); err == nil {
		t.Error("a ballot below the version that is held is accepted")
	}
	if err := prepare(p, key, at(8, "b"), held, at(8, "").Timestamp, 5*time.Millisecond); err == nil {
		t.Error("a ballot at the low-water mark is accepted")
	}
	_, err := p.Prepare(key, at(3600*second, "b"), coord.IntentWrite, false, held, 0, 5*time.Millisecond, 0)
	if !errors.Is(err, coord.ErrReplicaRejected) || errors.As(err, new(*coord.PreemptedError)) {
		t.Errorf("a ballot an hour ahead: %v", err)
	}

	stored := p.Stored()
	cover, err := p.Prepare(key, at(6, "a"), coord.IntentWrite, false, new(coord.Head), 0, 0, 0)
	if stored <= at(6, "").Timestamp || cover != (Cover{}) || err != nil {
		t.Errorf("the stored number is %d, then %+v, %v", stored, cover, err)
	}
	promised := p.Of(key).Timestamp
	wall = wall.Add(-10 * time.Minute)
	if alone, behind := lowWaterMark(p, key, 0), lowWaterMark(p, key, promised-1); alone != 0 || behind != promised {
		t.Errorf("after the clock was corrected the low-water mark is %d, and %d in a range that is ahead",
			alone, behind)
	}
	wall = wall.Add(10 * time.Minute)
	if lowWater := lowWaterMark(p, key, 0); lowWater != promised {
		t.Errorf("the low-water mark is %d", lowWater)
	}
	restarted := NewPromises(stored, clock, time.Minute)
	if err := prepare(restarted, other, at(6, "b"), new(coord.Head), 0, 0); err == nil || err.Above != stored {
		t.Errorf("a ballot below the stored number: %+v", err)
	}

	// Promises are forgotten after a while, and then count for all keys.
	for i := range int64(4) {
		if err := prepare(p, other, at(10*(i+1), "a"), new(coord.Head), 0, time.Duration(i)*time.Minute); err != nil {
			t.Fatal(err)
		}
	}
	if got := p.Of(key); got.Timestamp < at(5, "").Timestamp {
		t.Errorf("the promise for a forgotten key is %v", got)
	}
}

func TestForgottenPromiseFarAheadCountsForItsRangeOnly(t *testing.T) {
	wall := time.Unix(1000, 0)
	p := NewPromises(0, func() time.Time { return wall }, time.Minute)
	far := coord.Ballot{Timestamp: wall.Add(time.Hour).UnixNano(), Writer: coord.Writer{ID: "c1", Incarnation: 1}}
	key := &coord.Position{Key: "k"}
	cover, err := p.Prepare(key, far, coord.IntentPropose, true, new(coord.Head), 0, 0, 0)
	if err != nil || cover != (Cover{LowWaterMark: far.Timestamp}) {
		t.Fatalf("cover %+v, error %v", cover, err)
	}

	// A warning makes the key's default promise its own, which is then evicted in its turn.
	for i, name := range []string{"a", "b", "c", "d", "e"} {
		p.warn(&coord.Position{Key: name}, 0, time.Duration(i+1)*time.Minute)
	}
	if got := p.Of(key); got.Compare(far) < 0 {
		t.Errorf("the key is promised to %v, want at least %v", got, far)
	}
	if lowWater, undecided := p.Report(key, new(coord.Head), 0); lowWater != far.Timestamp || undecided != 0 {
		t.Errorf("low-water mark %d and undecided %d, want %d and 0", lowWater, undecided, far.Timestamp)
	}
	if got := p.Of(&coord.Position{Token: 1 << 63, Key: "other"}); got != (coord.Ballot{}) {
		t.Errorf("a key of another range is promised to %v", got)
	}
}

func TestBallotMustExceedTheWarningOfItsRange(t *testing.T) {
	p := NewPromises(0, func() time.Time { return time.Unix(1000, 0) }, time.Minute)
	prepare := func(key string, timestamp int64, repeats bool, now time.Duration) error {
		b := coord.Ballot{Timestamp: timestamp, Writer: coord.Writer{ID: "a"}}
		_, err := p.Prepare(&coord.Position{Key: key}, b, coord.IntentWrite, repeats, new(coord.Head), 0, now, 0)
		return err
	}

	// The promise of the abandoned change is evicted, while reads keep renewing that of the polled key.
	const abandoned = 100
	err := errors.Join(
		prepare("abandoned", abandoned, false, 0),
		prepare("polled", 1, true, 2*promiseMemory),
		prepare("polled", 2, true, 4*promiseMemory),
	)
	if err != nil {
		t.Fatal(err)
	}

	err = prepare("polled", 3, true, 4*promiseMemory)
	if preempted, ok := errors.AsType[*coord.PreemptedError](err); !ok || preempted.Above != abandoned {
		t.Errorf("a ballot below the warning: %+v, want it preempted above %d", err, abandoned)
	}
	if err := prepare("polled", abandoned+1, true, 4*promiseMemory); err != nil {
		t.Errorf("a ballot above the warning: %v", err)
	}
}

func TestLowWaterMarkRejectsProposals(t *testing.T) {
	wall := time.Unix(1000, 0)
	proposal := coord.Head{Timestamp: wall.UnixNano(), Writer: coord.Writer{ID: "a", Incarnation: 1}}
	for ahead, want := range map[time.Duration]bool{-1: true, 0: false, time.Minute: false, time.Hour: false} {
		store, err := Admit(new(coord.Head), wall.Add(ahead).UnixNano(), coord.Ballot{}, &proposal, coord.IntentPropose,
			wall, time.Minute)
		if store != want {
			t.Errorf("a low-water mark %v ahead: stored %t, %v", ahead, store, err)
		}
	}
}

func lowWaterMark(p *Promises, key *coord.Position, lowWater int64) int64 {
	lowWater, _ = p.Report(key, new(coord.Head), lowWater)
	return lowWater
}

func TestUndecidedBallotsOutlastTheirPromises(t *testing.T) {
	p := NewPromises(0, func() time.Time { return time.Unix(1000, 0) }, time.Minute)
	keys := map[string]*coord.Position{}
	prepare := func(name string, timestamp int64, repeats bool, now time.Duration) coord.Ballot {
		t.Helper()
		if keys[name] == nil { // each in a range of its own
			keys[name] = &coord.Position{Token: ring.Token(len(keys)) << (64 - coord.RangeBits), Key: name}
		}
		b := coord.Ballot{Timestamp: timestamp, Writer: coord.Writer{ID: "a"}}
		if _, err := p.Prepare(keys[name], b, coord.IntentWrite, repeats, new(coord.Head), 0, now, 0); err != nil {
			t.Fatal(err)
		}
		return b
	}
	check := func(when string, want map[string]int64) {
		t.Helper()
		for name, key := range keys {
			if _, got := p.Report(key, &coord.Head{Timestamp: 1}, 0); got != want[name] {
				t.Errorf("%s: key %q is undecided up to %d, want %d", when, name, got, want[name])
			}
		}
	}
	prepare("abandoned", 10, false, 0)
	later := prepare("abandoned", 11, false, 0)
	p.Release(keys["abandoned"], later)
	released := prepare("released", 20, false, 0)
	p.Release(keys["released"], released)
	prepare("read", 30, true, 0)
	b := prepare("accepted", 40, false, 0)
	p.Accept(keys["accepted"],
		&coord.Head{Timestamp: b.Timestamp, Writer: b.Writer, History: new(coord.Head).Changed(b, 0)}, true, 0)
	check("in memory", map[string]int64{"abandoned": 10, "accepted": 40})

	for i := range 2 {
		prepare("other", int64(50+i), true, time.Duration(i+1)*2*promiseMemory)
	}
	check("forgotten", map[string]int64{"abandoned": 10})

	stored := p.Stored()
	p = NewPromises(stored, p.wall, time.Minute)
	if _, got := p.Report(keys["abandoned"], &coord.Head{Timestamp: 1}, 0); got != stored {
		t.Errorf("after a restart: undecided up to %d, want %d", got, stored)
	}
}
