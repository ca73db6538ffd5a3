package protocol

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

func newTestHLC(wall func() time.Time) *HLC {
	noLag := func() time.Duration { return 0 }
	return NewHLC(coord.Writer{ID: "c1", Incarnation: 1}, wall, noLag, coord.DefaultMaxClockOffset)
}

// Concurrent writes of one key, none of which sees another, get different
// counters and timestamps, in the same order.
func TestHLCConcurrentWritesDiffer(t *testing.T) {
	frozen := time.Unix(1_700_000_000, 0)
	s := newTestHLC(func() time.Time { return frozen })
	heads := make([]coord.Head, 100)
	var all sync.WaitGroup
	for i := range heads {
		all.Go(func() { heads[i], _ = s.issue(7, "t", "k", 0, nil, false) })
	}
	all.Wait()
	byCounter := map[int64]coord.Head{}
	for _, h := range heads {
		byCounter[h.Clock.Counter("c1")] = h
	}
	for i := int64(1); i <= 100; i++ {
		h, ok := byCounter[i]
		if !ok {
			t.Fatalf("counter %d was not issued once", i)
		}
		if before := byCounter[i-1]; h.Compare(&before) <= 0 {
			t.Errorf("counter %d has %v, counter %d has %v", i, &h, i-1, &before)
		}
	}
}

func TestHLCExceedsWhatItSaw(t *testing.T) {
	wall := time.Unix(1_700_000_000, 0)
	s := newTestHLC(func() time.Time { return wall })
	seen := wall.Add(30 * time.Second).UnixNano()
	first, _ := s.issue(1, "t", "a", seen, coord.Clock{{ID: "c2", Counter: 5}}, false)
	if first.Timestamp <= seen || first.Clock.String() != "{c1:1 c2:5}" {
		t.Errorf("issued %v over %d", &first, seen)
	}
	// The process clock has moved too, so another key's version is later.
	if second, _ := s.issue(2, "t", "b", 0, nil, false); second.Timestamp <= first.Timestamp {
		t.Errorf("%v was issued after %v", &second, &first)
	}
	// A wall clock that jumps back changes nothing.
	wall = wall.Add(-time.Hour)
	third, _ := s.issue(1, "t", "a", 0, nil, false)
	if third.Timestamp <= first.Timestamp || third.Clock.Counter("c1") != 2 {
		t.Errorf("%v was issued after %v", &third, &first)
	}
}

// A timestamp far ahead raises only the next timestamp of its own key.
// Timestamps stay unique for any number of keys, with the same token or
// different ones.
func TestHLCFarAhead(t *testing.T) {
	for name, token := range map[string]func(i int) ring.Token{
		"one token":   func(int) ring.Token { return 0 },
		"their own":   func(i int) ring.Token { return ring.Token(i * hlcShards) },
		"two a token": func(i int) ring.Token { return ring.Token(i / 2 * hlcShards) },
	} {
		t.Run(name, func(t *testing.T) {
			wall := time.Unix(1_700_000_000, 0)
			s := newTestHLC(func() time.Time { return wall })
			far := wall.Add(24 * time.Hour).UnixNano()
			issued := map[string]int64{}
			for range 3 {
				for i := range 4 * hlcShardKeys { // more than a shard remembers
					key := fmt.Sprint(i)
					h, _ := s.issue(token(i), "t", key, far, nil, false)
					if h.Timestamp <= issued[key] || h.Timestamp > far+int64(time.Second) {
						t.Fatalf("key %s got %d after %d, far ahead is %d", key, h.Timestamp, issued[key], far)
					}
					issued[key] = h.Timestamp
				}
			}
			if h, _ := s.issue(0, "t", "other", 0, nil, false); h.Timestamp != wall.UnixNano() {
				t.Errorf("another key's timestamp is %v off the wall clock", h.UpdatedAt().Sub(wall))
			}
		})
	}
}

// Keys with the same token are distinguished, and the number of remembered
// keys is limited.
func TestHLCRemembers(t *testing.T) {
	wall := time.Unix(1_700_000_000, 0)
	s := newTestHLC(func() time.Time { return wall })
	counter := func(token ring.Token, tenant, key string) int64 {
		h, _ := s.issue(token, tenant, key, 0, nil, false)
		return h.Clock.Counter("c1")
	}
	for i := range int64(3) {
		for key := range hlcShardKeys {
			if got := counter(ring.Token(key*hlcShards), "t", fmt.Sprint(key)); got != i+1 {
				t.Fatalf("counter %d for write %d of key %d", got, i+1, key)
			}
		}
	}
	if got := counter(0, "t", "another key"); got != 1 {
		t.Errorf("counter %d for the first write of a key, whose token another has", got)
	}
	if got := counter(0, "another tenant", "another key"); got != 1 {
		t.Errorf("counter %d for the first write of a key of another tenant", got)
	}
	for key := range 10 * hlcShardKeys {
		counter(ring.Token(key*hlcShards), "t", fmt.Sprint(key))
	}
	shard := &s.shards[0]
	if n := len(shard.recent) + len(shard.older); n > 2*hlcShardKeys {
		t.Errorf("a shard remembers %d keys", n)
	}
}

func BenchmarkIssue(b *testing.B) {
	for _, keys := range []int{1, 10_000, 1_000_000} {
		b.Run(fmt.Sprint(keys), func(b *testing.B) {
			s := newTestHLC(time.Now)
			names := make([]string, keys)
			tokens := make([]ring.Token, keys)
			for i := range names {
				names[i] = fmt.Sprintf("key-%07d", i)
				tokens[i] = ring.Partitioner{Tenant: "default"}.Token(names[i])
			}
			clock := coord.Clock{{ID: "c1", Counter: 5}}
			b.ReportAllocs()
			for i := 0; b.Loop(); i++ {
				s.issue(tokens[i%keys], "default", names[i%keys], 0, clock, false)
			}
		})
	}
}

// A timestamp that follows a broken clock is known only for its key, also once the wall clock has come near it.
func TestHLCBallotIsNewForEveryKey(t *testing.T) {
	wall := time.Unix(1_700_000_000, 0)
	s := newTestHLC(func() time.Time { return wall })
	keys := []coord.RoundKey{{Token: 1, Key: "a"}, {Token: 2, Key: "b"}}
	seen := wall.Add(time.Hour).UnixNano()
	written, _ := s.issue(2, "t", "b", seen, nil, false)

	if ballot, _, ok := s.issueForKeys("t", keys, 0, false); ok {
		t.Errorf("a transaction got the ballot %v beside the version %v", ballot, &written)
	}
	if other, _ := s.issue(1, "t", "a", 0, nil, false); other.Timestamp >= seen {
		t.Errorf("the timestamp has spread to the version %v", &other)
	}

	wall = wall.Add(time.Hour - time.Second)
	ballot, _, ok := s.issueForKeys("t", keys, seen, false)
	if !ok || ballot.Timestamp <= written.Timestamp {
		t.Errorf("got the ballot %v, %t after the version %v", ballot, ok, &written)
	}

	wall = wall.Add(-time.Hour)
	if next, _ := s.issue(2, "t", "b", written.Timestamp, nil, false); next.Timestamp <= ballot.Timestamp {
		t.Errorf("got the version %v after the ballot %v", &next, ballot)
	}
}

// After a step back of the wall clock, a write that is just above one replica's version may be far above that of the
// others. They reject it until the HLC has a new incarnation, which passes the timestamp on as a replica's.
func TestHLCThatIsFarAheadAsksForAnIncarnationOnAnyKey(t *testing.T) {
	wall := time.Unix(1_700_000_000, 0)
	h := newTestHLC(func() time.Time { return wall })
	ahead, _ := h.issue(7, "t", "k", 0, nil, false)
	wall = wall.Add(-time.Hour)

	h.issue(7, "t", "k", ahead.Timestamp, nil, false)
	if len(h.Stuck) == 0 {
		t.Fatal("the HLC has not signalled that it is stuck")
	}

	h.Reincarnate(coord.Writer{ID: "c1", Incarnation: 2})
	_, intent := h.issue(7, "t", "k", ahead.Timestamp, nil, false)
	if intent != coord.IntentPropose || len(h.Stuck) != 0 {
		t.Errorf("the new incarnation writes with intent %v, and has %d signals", intent, len(h.Stuck))
	}
}
