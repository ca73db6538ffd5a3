package collect

import (
	"slices"

	"github.com/pairdb/coordinator/coord"
)

// Ranking keeps the best of some matches, whose names are their ranks.
//
// It grows to twice its size, and then cuts off the worse half. That costs as little as a heap.
type Ranking struct {
	size    int
	reverse bool
	kept    []coord.Match
	bound   string // bound is the worst rank that was kept at the last cut, or empty before the first.
	bytes   int
}

// NewRanking returns an empty ranking for some number of matches.
func NewRanking(size int, reverse bool) *Ranking { return &Ranking{size: size, reverse: reverse} }

// Admits reports whether a match with a rank can still be among the best.
func (r *Ranking) Admits(rank string) bool {
	return r.bound == "" || Compare(rank, r.bound, r.reverse) < 0
}

// rejects reports whether no rank that begins with some terms can be among the best.
func (r *Ranking) rejects(terms []byte) bool {
	bound := r.bound[:min(len(terms), len(r.bound))]
	return r.bound != "" && string(terms) != bound && (string(terms) < bound) == r.reverse
}

// Add offers a match.
func (r *Ranking) Add(m *coord.Match) {
	if !r.Admits(m.Name) {
		return
	}
	r.kept = append(r.kept, *m)
	r.bytes += sizeOf(m)
	if len(r.kept) >= 2*r.size {
		r.Best()
	}
}

func sizeOf(m *coord.Match) int { return matchBytes + len(m.Name) + len(m.Value) }

// Best returns the best matches in order. They are valid until the next Add.
func (r *Ranking) Best() []coord.Match {
	slices.SortFunc(r.kept, func(a, b coord.Match) int { return Compare(a.Name, b.Name, r.reverse) })
	if len(r.kept) >= r.size {
		for i := r.size; i < len(r.kept); i++ {
			r.bytes -= sizeOf(&r.kept[i])
		}
		r.kept = slices.Delete(r.kept, r.size, len(r.kept))
		r.bound = r.kept[r.size-1].Name
	}
	return r.kept
}

// Bytes estimates the size of the matches.
func (r *Ranking) Bytes() int { return r.bytes }

// sorting ranks the matches of a walk.
type sorting struct {
	*Collector
	best *Ranking
}

func (s *sorting) add(row *Row, _ int) error {
	key := coord.KeyOfEntry(row.Name)
	if !s.ByKey && s.best.rejects(s.termsOfRank()) {
		return nil // That spares most rows their ranks.
	}
	if rank := s.rankOf(key); s.best.Admits(rank) {
		s.best.Add(new(row.match(rank)))
	}
	return nil
}

func (s *sorting) complete(int) bool      { return false }
func (s *sorting) bytes() int             { return s.best.Bytes() }
func (s *sorting) finish(w *coord.Walked) { w.Matches = s.best.Best() }

// rankOf returns the rank of a key, whose value is the document that was read last.
func (c *Collector) rankOf(key string) string {
	if c.ByKey {
		return key
	}
	return coord.EntryName(string(c.termsOfRank()), key)
}

// termsOfRank returns the terms with which the rank of the latest document begins. They are valid until the next call.
func (c *Collector) termsOfRank() []byte {
	rank := c.rank[:0]
	for i, field := range c.OrderBy {
		start := len(rank)
		rank = c.document.AppendTerm(rank, field)
		if i < len(c.Inverted) && c.Inverted[i] {
			invert(rank[start:])
		}
	}
	c.rank = rank
	return rank
}

// invert reverses the order of a term among others, because none is a prefix of another.
func invert(term []byte) {
	for i := range term {
		term[i] = ^term[i]
	}
}
