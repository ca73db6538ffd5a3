package collect

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/decimal"
	"github.com/pairdb/coordinator/coord/term"
)

// maxShareBytes limits what one key adds to all of its groups.
// Its extremes may take as much again.
const maxShareBytes = 3 << 20

// grouping adds the documents of a walk to their groups.
type grouping struct {
	*Collector
	groups  *Groups
	last    *group // last is a group of the latest document.
	paid    int    // paid is the size of the groups when their growth was last spent.
	byArray bool

	// These fields have the operands of the latest document, and keep their memory for the next one.
	totals   []decimal.Total // totals has an element for each field of Sum.
	extremes []contender     // extremes has an element for each field of Min, and then of Max.
	number   decimal.Number
	terms    []byte
}

// contender is a document's own best value of a field. Its rank is empty if there is none.
type contender struct{ rank, json []byte }

func newGrouping(c *Collector) *grouping {
	return &grouping{
		Collector: c, groups: NewGroups(c.Selection), byArray: slices.ContainsFunc(c.GroupBy, term.IsArray),
		totals: make([]decimal.Total, len(c.Sum)), extremes: make([]contender, len(c.Min)+len(c.Max)),
	}
}

func (g *grouping) add(row *Row, _ int) error {
	key := coord.KeyOfEntry(row.Name)
	if known := g.knownGroup(); known != nil {
		before := g.groups.bytes
		operandBytes, err := g.readOperands(key)
		if err != nil {
			return err
		}
		return g.addTo(known, key, operandBytes, before)
	}

	groups, err := g.document.Groups(key, g.GroupBy)
	if err != nil {
		return err
	}
	if err := checkShare(key, groups.Bytes(), maxShareBytes); err != nil {
		return err
	}
	operandBytes, err := g.readOperands(key)
	if err != nil {
		return err
	}

	before := g.groups.bytes
	for terms, values := range groups.All() {
		found, err := g.groups.find(terms, values)
		if err == nil {
			err = g.addTo(found, key, operandBytes, before)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// knownGroup returns the document's group, if it has only one, and that exists. This spares it the labels.
func (g *grouping) knownGroup() *group {
	if g.byArray {
		return nil
	}
	g.terms = g.terms[:0]
	for _, field := range g.GroupBy {
		g.terms = g.document.AppendTerm(g.terms, field)
	}
	return g.groups.byTerms[string(g.terms)]
}

func checkShare(key string, bytes, most int) error {
	if bytes > most {
		return fmt.Errorf("%w: the groups of the key %q have %d bytes, want at most %d",
			coord.ErrInvalidRequest, key, bytes, most)
	}
	return nil
}

// readOperands reads what the document adds to each of its groups, and returns the size of that.
// An error names no value.
func (g *grouping) readOperands(key string) (bytes int, _ error) {
	for i, field := range g.Sum {
		g.totals[i].Reset()
		for value := range g.document.Values(field) {
			if term.IsNull(value) {
				continue
			}
			if value.Kind() != '0' {
				return 0, fmt.Errorf("%w: sum: in the key %q, the field %q has another type, want a number or null",
					coord.ErrNotANumber, key, field)
			}
			if err := g.number.Read(value); err != nil {
				return 0, fmt.Errorf("%w: sum: in the key %q, the field %q %w", coord.ErrNotANumber, key, field, err)
			}
			g.totals[i].Add(&g.number)
			bytes += len(value) + 1
		}
	}

	for i, field := range g.Min {
		bytes += g.readBest(&g.extremes[i], field, false)
	}
	for i, field := range g.Max {
		bytes += g.readBest(&g.extremes[len(g.Min)+i], field, true)
	}
	return bytes, nil
}

// readBest finds the document's lowest or highest value of a field, and returns the size of that.
func (g *grouping) readBest(best *contender, field string, highest bool) int {
	*best = contender{rank: best.rank[:0]}
	for rank, value := range g.document.Terms(field) {
		if highest {
			invert(rank)
		}
		if !term.IsNull(value) && (len(best.rank) == 0 || bytes.Compare(rank, best.rank) < 0) {
			*best = contender{append(best.rank[:0], rank...), value}
		}
	}
	return len(best.rank) + len(best.json)
}

// addTo adds the operands to a group. The groups had some bytes before the document.
func (g *grouping) addTo(to *group, key string, operandBytes, before int) error {
	g.last = to
	to.count++
	for i := range g.totals {
		g.groups.bytes += to.sums[i].Merge(&g.totals[i])
	}
	for i, c := range g.extremes {
		g.groups.offer(&to.extremes[i], c.rank, c.json)
	}

	g.spent += operandBytes + max(g.groups.bytes-g.paid, 0)
	g.paid = g.groups.bytes
	return checkShare(key, g.groups.bytes-before, 2*maxShareBytes)
}

func (g *grouping) complete(int) bool      { return false }
func (g *grouping) bytes() int             { return g.groups.bytes }
func (g *grouping) finish(w *coord.Walked) { w.Groups = g.groups.parts() }

// runs counts the groups that an index tells. The entries of a group then follow each other, and only the first
// document of each run is parsed, which also shows how a key spells the group's values.
type runs struct {
	*grouping
	leading string // leading begins the names of the current run.
}

// has reports whether a row continues the current run. A nil *runs has no rows.
func (r *runs) has(name string) bool {
	return r != nil && r.last != nil && strings.HasPrefix(name, r.leading)
}

func (r *runs) add(row *Row, number int) error {
	if r.has(row.Name) {
		r.last.count++
		return nil
	}
	r.leading = term.Leading(row.Name, r.RunFields)
	return r.grouping.add(row, number)
}
