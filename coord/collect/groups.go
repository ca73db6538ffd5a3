package collect

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/decimal"
	"github.com/pairdb/coordinator/coord/term"
)

// Groups has the counts, sums and extremes of an aggregate.
type Groups struct {
	selection *coord.Selection
	byTerms   map[string]*group
	bytes     int
}

type group struct {
	terms, values string
	count         int
	sums          []decimal.Total
	extremes      []coord.Extreme
}

// NewGroups returns an aggregate without keys.
func NewGroups(s *coord.Selection) *Groups {
	return &Groups{selection: s, byTerms: map[string]*group{}}
}

// Bytes estimates the size of the groups.
func (gs *Groups) Bytes() int { return gs.bytes }

var errLongGroups = fmt.Errorf("%w: the groups have more than %d MiB, want shorter fields or a narrower where",
	coord.ErrInvalidRequest, coord.MaxWholeBytes>>20)

// find returns a group, which may be new.
func (gs *Groups) find(terms, values string) (*group, error) {
	switch g := gs.byTerms[terms]; {
	case gs.bytes > 2*coord.MaxWholeBytes: // Partial sums and ranks take more than the response does.
		return nil, errLongGroups
	case g != nil:
		return g, nil
	case len(gs.byTerms) == coord.MaxGroups:
		return nil, term.ErrTooManyGroups
	}

	s := gs.selection
	g := &group{
		terms: strings.Clone(terms), values: strings.Clone(values),
		sums: make([]decimal.Total, len(s.Sum)), extremes: make([]coord.Extreme, len(s.Min)+len(s.Max)),
	}
	gs.byTerms[g.terms] = g
	gs.bytes += len(terms) + len(values) + coord.EmptyGroupBytes
	return g, nil
}

// offer gives one of a group's extremes another value, if that is better.
func (gs *Groups) offer(best *coord.Extreme, rank, json []byte) {
	if len(rank) == 0 || (best.Rank != "" && best.Rank <= string(rank)) {
		return
	}
	gs.bytes += len(rank) + len(json) - len(best.Rank) - len(best.JSON)
	*best = coord.Extreme{Rank: string(rank), JSON: string(json)}
}

// Merge adds the groups of a walk.
func (gs *Groups) Merge(parts []coord.GroupPart) error {
	for i := range parts {
		part := &parts[i]
		g, err := gs.find(part.Terms, part.Values)
		if err != nil {
			return err
		}
		if len(part.Sums) != len(g.sums) || len(part.Extremes) != len(g.extremes) {
			return coord.Invariant("a group of a walk has other measures than its query")
		}

		g.count += part.Count
		for j, text := range part.Sums {
			gs.bytes -= g.sums[j].Bytes()
			if err := g.sums[j].AddText(text); err != nil {
				return err
			}
			gs.bytes += g.sums[j].Bytes()
		}
		for j, e := range part.Extremes {
			gs.offer(&g.extremes[j], []byte(e.Rank), []byte(e.JSON))
		}
	}
	return nil
}

func (gs *Groups) parts() []coord.GroupPart {
	parts := make([]coord.GroupPart, 0, len(gs.byTerms))
	for _, g := range gs.byTerms {
		part := coord.GroupPart{Terms: g.terms, Values: g.values, Count: g.count, Extremes: g.extremes}
		for i := range g.sums {
			part.Sums = append(part.Sums, g.sums[i].Text())
		}
		parts = append(parts, part)
	}
	return parts
}

// Show returns the final groups, sorted by their terms. An aggregate without GroupBy always has its one group.
func (gs *Groups) Show(ctx context.Context) (groups []coord.Group, _ error) {
	s := gs.selection
	if len(s.GroupBy) == 0 && s.Aggregates() {
		if _, err := gs.find("", "[]"); err != nil {
			return nil, err
		}
	}

	bytes := 0
	for _, terms := range slices.Sorted(maps.Keys(gs.byTerms)) {
		g := gs.byTerms[terms]
		shown := coord.Group{
			Terms: g.terms, Values: g.values, Count: g.count,
			Sum: byField(s.Sum, func(i int) string { return g.sums[i].String() }),
			Min: byField(s.Min, func(i int) string { return jsonOf(g.extremes[i]) }),
			Max: byField(s.Max, func(i int) string { return jsonOf(g.extremes[len(s.Min)+i]) }),
		}
		groups = append(groups, shown)
		bytes += shown.Bytes()
		if bytes > coord.MaxWholeBytes {
			return nil, errLongGroups
		}
		if ctx.Err() != nil { // A sum can have thousands of digits.
			return nil, context.Cause(ctx)
		}
	}
	return groups, nil
}

// byField maps some fields to their results, and is nil without any.
func byField(fields []string, result func(int) string) map[string]string {
	if len(fields) == 0 {
		return nil
	}
	results := make(map[string]string, len(fields))
	for i, field := range fields {
		results[field] = result(i)
	}
	return results
}

func jsonOf(e coord.Extreme) string {
	if e.Rank == "" {
		return "null"
	}
	return strings.ToValidUTF8(e.JSON, "\uFFFD")
}
