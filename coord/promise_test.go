package coord

import (
	"errors"
	"testing"
	"time"
)

func TestPromises(t *testing.T) {
	wall := time.Unix(1000, 0)
	second := int64(time.Second)
	at := func(s int64, id string) Ballot { return Ballot{wall.UnixNano() + s, Writer{id, 1}} }
	key, other := &Position{1, "t", "k"}, &Position{2, "t", "other"}
	prepare := func(p *Promises, k *Position, b Ballot, held *Head, mark int64, now time.Duration) *PreemptedError {
		t.Helper()
		_, err := p.Prepare(k, b, IntentWrite, held, mark, now, 10*time.Millisecond)
		preempted := (*PreemptedError)(nil)
		if err != nil && !errors.As(err, &preempted) {
			t.Fatal(err)
		}
		return preempted
	}
	clock := func() time.Time { return wall }
	p := NewPromises(0, clock, time.Minute)
	if err := prepare(p, key, at(5, "a"), new(Head), 0, 0); err != nil || p.Of(key) != at(5, "a") || p.Of(other) != (Ballot{}) {
		t.Fatalf("promised %v and %v, error %v", p.Of(key), p.Of(other), err)
	}
	if err := prepare(p, key, at(9, "b"), new(Head), 0, 5*time.Millisecond); err == nil || !err.Busy {
		t.Errorf("a second ballot at the same time: %v, want busy", err)
	}
	p.Release(key, at(5, "a"))
	if err := prepare(p, key, at(4, "b"), new(Head), 0, 5*time.Millisecond); err == nil || err.Busy || err.Above != at(5, "").Timestamp {
		t.Errorf("a lower ballot: %+v", err)
	}
	held := &Head{Timestamp: at(7, "").Timestamp, Writer: Writer{"c", 1}}
	if err := prepare(p, key, at(7, "b"), held, 0, 5*time.Millisecond); err == nil {
		t.Error("a ballot below the version that is held is accepted")
	}
	if err := prepare(p, key, at(8, "b"), held, at(8, "").Timestamp, 5*time.Millisecond); err == nil {
		t.Error("a ballot at the low-water mark is accepted")
	}
	if _, err := p.Prepare(key, at(3600*second, "b"), IntentWrite, held, 0, 5*time.Millisecond, 0); !errors.Is(err, ErrReplicaRejected) || errors.As(err, new(*PreemptedError)) {
		t.Errorf("a ballot an hour ahead: %v", err)
	}

	stored := p.Stored()
	if cover, err := p.Prepare(key, at(6, "a"), IntentWrite, new(Head), 0, 0, 0); stored <= at(6, "").Timestamp || cover != (Cover{}) || err != nil {
		t.Errorf("the stored number is %d, then %+v, %v", stored, cover, err)
	}
	promised := p.Of(key).Timestamp
	wall = wall.Add(-10 * time.Minute)
	if alone, behind := p.LowWaterMark(key, 0), p.LowWaterMark(key, promised-1); alone != 0 || behind != promised {
		t.Errorf("after the clock was corrected the low-water mark is %d, and %d in a range that is ahead", alone, behind)
	}
	wall = wall.Add(10 * time.Minute)
	if mark := p.LowWaterMark(key, 0); mark != promised {
		t.Errorf("the low-water mark is %d", mark)
	}
	restarted := NewPromises(stored, clock, time.Minute)
	if err := prepare(restarted, other, at(6, "b"), new(Head), 0, 0); err == nil || err.Above != stored {
		t.Errorf("a ballot below the stored number: %+v", err)
	}

	// Promises are forgotten after a while, and then count for all keys.
	for i := range int64(4) {
		if err := prepare(p, other, at(10*(i+1), "a"), new(Head), 0, time.Duration(i)*time.Minute); err != nil {
			t.Fatal(err)
		}
	}
	if got := p.Of(key); got.Timestamp < at(5, "").Timestamp {
		t.Errorf("the promise for a forgotten key is %v", got)
	}
}

func TestForgottenPromiseFarAheadLeavesOtherKeys(t *testing.T) {
	wall := time.Unix(1000, 0)
	p := NewPromises(0, func() time.Time { return wall }, time.Minute)
	far := Ballot{wall.Add(time.Hour).UnixNano(), Writer{"c1", 1}}
	for i, key := range []string{"a", "b", "c", "d"} {
		cover, err := p.Prepare(&Position{Key: key}, far, IntentPropose, new(Head), 0, time.Duration(i)*time.Minute, 0)
		if err != nil || cover != (Cover{LowWaterMark: far.Timestamp}) {
			t.Fatalf("%s: %+v, %v", key, cover, err)
		}
	}
	if got := p.Of(&Position{Key: "other"}); got != (Ballot{}) {
		t.Errorf("another key is promised to %v", got)
	}
}

func TestMarkRejectsProposals(t *testing.T) {
	wall := time.Unix(1000, 0)
	proposal := Head{Timestamp: wall.UnixNano(), Writer: Writer{ID: "c1", Incarnation: 1}}
	for ahead, want := range map[time.Duration]bool{-1: true, 0: false, time.Minute: false, time.Hour: false} {
		if store, err := Admit(new(Head), wall.Add(ahead).UnixNano(), Ballot{}, &proposal, IntentPropose, wall, time.Minute); store != want {
			t.Errorf("a low-water mark %v ahead: stored %t, %v", ahead, store, err)
		}
	}
}
