package secondary

import (
	"bytes"
	"time"

	"github.com/pairdb/coordinator/backends/pebble/internal/gaps"
)

// An index on a status is a queue: entries come at one end, and leave Pebble's tombstones at the other. A walk that has
// stepped over many of those remembers the place as a gap, and later walks seek past it.
//
// The invariant: a gap has no row, neither in the last commit nor in one that is under way.

const (
	// maxKeyspaceGapBytes limits the gaps of one keyspace. Each change of them copies their list.
	maxKeyspaceGapBytes = 64 << 10
	// minGapSteps is the number of steps between two rows from which the place becomes a gap.
	minGapSteps = 16
)

// additions are the new rows of one commit. The commits form a list, of which a reader holds the part since its start.
type additions struct {
	rows []addition
	next *additions
}

type addition struct {
	keyspace string
	row      []byte
}

func (a *additions) add(keyspace string, row []byte) {
	a.rows = append(a.rows, addition{keyspace, bytes.Clone(row)})
}

// splitGaps takes the new rows of a commit out of the gaps.
func (s *Set) splitGaps() {
	if len(s.added.rows) == 0 {
		return
	}
	commit := new(s.added)
	s.added = additions{}

	s.mu.Lock()
	defer s.mu.Unlock()
	for _, a := range commit.rows {
		s.gaps.Split(a.keyspace, a.row)
	}
	s.latest.next = commit
	s.latest = commit
}

// emptyPlace is an interval in which a reader has found no row, with the steps that this has taken.
type emptyPlace struct {
	gaps.Interval
	steps int
}

// addGaps remembers the empty places of a reader, except for the rows that were added since its start.
func (s *Set) addGaps(keyspace string, places []emptyPlace, since *additions, now time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, place := range places {
		s.gaps.Add(keyspace, s.gaps.Of(keyspace).Widen(place.Interval), place.steps, now)
	}
	for commit := since; commit != nil; commit = commit.next {
		for _, a := range commit.rows {
			if a.keyspace == keyspace {
				s.gaps.Split(keyspace, a.row)
			}
		}
	}
}
