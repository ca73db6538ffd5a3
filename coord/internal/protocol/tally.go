package protocol

import (
	"iter"
	"math/bits"

	"github.com/pairdb/coordinator/coord"
)

// verdict is the result of a vote.
type verdict uint8

const (
	pending verdict = iota // The vote of the replicas is undecided: more responses are needed.
	won
	lost // A quorum is impossible, as too many replicas have failed or refused.
)

// MaxTargets is the maximum number of replicas of one operation. A Set has one bit for each target.
const MaxTargets = 2 * coord.MaxReplicationFactor

// Set is a set of an operation's replicas, by index.
type Set uint32

// FirstN returns the set of the indexes below n.
func FirstN(n int) Set { return Set(1)<<n - 1 }

func (s Set) has(i int) bool { return s&(1<<i) != 0 }

// With returns the union of s and index i.
func (s Set) With(i int) Set { return s | 1<<i }

func (s Set) without(i int) Set { return s &^ (1 << i) }
func (s Set) size() int         { return bits.OnesCount32(uint32(s)) }

// first returns the lowest index of a set that is not empty, which is the set's most preferred replica.
func (s Set) first() int { return bits.TrailingZeros32(uint32(s)) }

// all yields the indexes in the set, in order of preference.
func (s Set) all() iter.Seq[int] {
	return func(yield func(int) bool) {
		for left := s; left != 0; left = left.without(left.first()) {
			if !yield(left.first()) {
				return
			}
		}
	}
}

// quorum is a set of voters, and the number of voters that must agree. The zero quorum is always met.
type quorum struct {
	voters Set
	need   int
}

// metBy reports whether the replicas include enough of the quorum's voters.
func (q quorum) metBy(replicas Set) bool { return (q.voters & replicas).size() >= q.need }

// quorums are the votes that a phase needs. While a topology change moves the key, the current and the future
// replicas must agree separately.
type quorums [2]quorum

// voters returns all replicas that may be asked.
func (q *quorums) voters() Set { return q[0].voters | q[1].voters }

// tally counts the responses of one phase, separately for the current and the future replicas. Each replica counts
// once. A replica's first yes is final: a later no changes nothing.
type tally struct {
	quorums
	yes Set
	no  Set
}

func (t *tally) ack(i int) {
	t.yes = t.yes.With(i)
	t.no = t.no.without(i)
}

func (t *tally) fail(i int) {
	if !t.yes.has(i) {
		t.no = t.no.With(i)
	}
}

// verdict is won if every quorum is met, and lost if any can no longer be met.
func (t *tally) verdict() verdict {
	v := won
	for i := range t.quorums {
		q := &t.quorums[i]
		if q.metBy(t.yes) {
			continue
		}
		if !q.metBy(q.voters &^ t.no) {
			return lost
		}
		v = pending
	}
	return v
}
