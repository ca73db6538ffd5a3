package protocol

import (
	"math/rand/v2"
	"testing"

	"github.com/pairdb/coordinator/coord"
)

// TestTallyAgainstCounting compares verdicts with a new count of each group's
// votes.
func TestTallyAgainstCounting(t *testing.T) {
	rng := rand.New(rand.NewPCG(3, 4))
	for range 20_000 {
		targets := 1 + rng.IntN(MaxTargets)
		var y tally
		y.groups[0] = group{FirstN(targets), 1 + rng.IntN(targets+1)}
		if rng.IntN(2) == 0 {
			// Two groups overlap, like old and new replicas.
			y.groups[0].voters = Set(rng.Uint32()) & FirstN(targets)
			y.groups[1] = group{Set(rng.Uint32()) & FirstN(targets), rng.IntN(targets + 1)}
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
		for _, g := range y.groups {
			yes := 0
			left := 0
			for i := range targets {
				if vote, voted := votes[i]; g.voters.has(i) && vote {
					yes++
				} else if g.voters.has(i) && !voted {
					left++
				}
			}
			switch {
			case yes+left < g.need:
				want = lost
			case yes < g.need && want == won:
				want = pending
			}
		}
		if got := y.verdict(); got != want {
			t.Fatalf("groups %+v, votes %v: verdict %d, want %d", y.groups, votes, got, want)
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
