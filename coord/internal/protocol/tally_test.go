package protocol

import (
	"math/rand/v2"
	"testing"

	"github.com/pairdb/coordinator/coord"
)

// TestTallyAgainstCounting compares verdicts with a new count of each quorum's
// votes.
func TestTallyAgainstCounting(t *testing.T) {
	rng := rand.New(rand.NewPCG(3, 4))
	for range 20_000 {
		targets := 1 + rng.IntN(MaxTargets)
		var y tally
		y.quorums[0] = quorum{FirstN(targets), 1 + rng.IntN(targets+1)}
		if rng.IntN(2) == 0 {
			// Two quorums overlap, like old and new replicas.
			y.quorums[0].voters = Set(rng.Uint32()) & FirstN(targets)
			y.quorums[1] = quorum{Set(rng.Uint32()) & FirstN(targets), rng.IntN(targets + 1)}
		}
		votes := map[int]bool{}
		for range rng.IntN(2 * targets) {
			i := rng.IntN(targets)
			if rng.IntN(2) == 0 {
				y.ack(i)
				votes[i] = true
			} else {
				y.fail(i)
				if !votes[i] { // a yes is final
					votes[i] = false
				}
			}
		}
		want := won
		for _, q := range y.quorums {
			yes := 0
			left := 0
			for i := range targets {
				if vote, voted := votes[i]; q.voters.has(i) && vote {
					yes++
				} else if q.voters.has(i) && !voted {
					left++
				}
			}
			switch {
			case yes+left < q.need:
				want = lost
			case yes < q.need && want == won:
				want = pending
			}
		}
		if got := y.verdict(); got != want {
			t.Fatalf("quorums %+v, votes %v: verdict %d, want %d", y.quorums, votes, got, want)
		}
	}
}

func TestLevelsNeed(t *testing.T) {
	for _, c := range []struct {
		level coord.Level
		rf    int
		need  int
	}{
		{coord.One, 3, 1}, {coord.Quorum, 1, 1}, {coord.Quorum, 2, 2}, {coord.Quorum, 3, 2},
		{coord.Quorum, 4, 3}, {coord.Quorum, 5, 3}, {coord.All, 5, 5},
	} {
		if got := Needed(c.level, c.rf); got != c.need {
			t.Errorf("%v of %d needs %d, want %d", c.level, c.rf, got, c.need)
		}
	}
}

// TestFenceMeetsEveryQuorum checks that a fence has a member in common with
// every quorum, and that one member fewer would miss a quorum.
func TestFenceMeetsEveryQuorum(t *testing.T) {
	for rf := 1; rf <= coord.MaxReplicationFactor; rf++ {
		for members := coord.Majority(rf); members <= rf; members++ {
			f := Fence(members, rf)
			if f+coord.Majority(rf) <= members {
				t.Errorf("a fence of %d and a quorum of %d are disjoint in %d members", f, coord.Majority(rf), members)
			}
			if f-1+coord.Majority(rf) > members {
				t.Errorf("a fence of %d of %d members, replication factor %d, could be smaller", f, members, rf)
			}
		}
	}
}
