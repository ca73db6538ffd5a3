// Package collect computes what a query keeps of the rows that a walk passes: a page, a count, a ranking or groups.
//
// A storage node feeds a Collector from a snapshot. A coordinator merges the results of several walks with the same
// Ranking and Groups. The package does no I/O, and trusts every row: package fringe decides whether a result counts.
//
// The invariant: merging the results of any division of the rows gives the result of all of them.
//
// The command "make test PART=query" tests this package.
package collect

import (
	"slices"
	"strings"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/term"
	"github.com/pairdb/coordinator/ring"
)

// maxResultBytes ends a walk, so that its result fits into a response beside its values.
const maxResultBytes = 2 << 20

// Row is a name or an entry whose value is live.
type Row struct {
	Name  string
	Token ring.Token
	Head  *coord.Head
	Size  int
	Value []byte // Value is needed only if Collector.Reads says so, and only during Collector.Add.
}

func (r *Row) match(name string) coord.Match {
	return coord.Match{
		Name: name, Token: r.Token, Type: r.Head.Type, Clock: r.Head.Clock,
		KeyMetadata: coord.KeyMetadata{Change: r.Head.Change(), Size: r.Size, Expires: r.Head.Expires},
	}
}

// result is one kind of answer.
type result interface {
	// add takes the match with a number, from 0. Its document is the Collector's.
	add(row *Row, number int) error
	// complete reports whether no further row could change the result, after some matches.
	complete(matches int) bool
	// bytes estimates the size of the result in a response.
	bytes() int
	finish(*coord.Walked)
}

// Collector applies a coord.Selection to the rows of one walk, in their order.
type Collector struct {
	*coord.Selection
	prefix string

	filter   term.Filter
	fields   []string // fields are all that the selection needs of a document.
	document term.Document
	result   result
	rank     []byte // rank is a reusable buffer.
	run      *runs  // run is nil unless the selection is InRuns.

	matches int
	spent   int
	misfit  *term.Misfit
	fault   error
}

// New returns a Collector for rows under a prefix. It fails if the selection is invalid.
func New(s *coord.Selection, prefix string) (*Collector, error) {
	c := &Collector{Selection: s, prefix: prefix}
	if s.Documents {
		if err := c.prepareDocuments(); err != nil {
			return nil, err
		}
	}

	switch {
	case s.Aggregates() && s.InRuns:
		c.run = &runs{grouping: newGrouping(c)}
		c.result = c.run
	case s.Aggregates():
		c.result = newGrouping(c)
	case s.Limit == 0:
		c.result = count{upTo: s.CountUpTo}
	case s.Sorts:
		c.result = &sorting{c, NewRanking(s.Offset+s.Limit, s.Descends)}
	default:
		c.result = &page{Collector: c}
	}
	return c, nil
}

func (c *Collector) prepareDocuments() (err error) {
	c.filter, err = term.ParseFilter(c.Where, c.Format)
	if err != nil {
		return err
	}
	c.fields = slices.Concat(c.filter.Fields(), c.Plain, c.OrderBy)
	slices.Sort(c.fields)
	c.fields = slices.Compact(c.fields)

	c.document.Format = c.Format
	c.document.ForChange = c.ForChange
	c.document.Spend = func(bytes int) error {
		c.spent += bytes
		return nil
	}
	return nil
}

// Reads reports whether Add needs the value of a row, if that comes next.
func (c *Collector) Reads(row *Row) bool {
	return c.Documents && row.Head.Type == coord.TypeString && !c.run.has(row.Name)
}

// Add judges a row, and reports whether it matches.
func (c *Collector) Add(row *Row) (matches bool) {
	// A sort by key meets the keys of earlier pages again. It must not judge them: a patch may have made misfits.
	if c.ByKey && !c.admits(coord.KeyOfEntry(row.Name)) {
		return false
	}
	if c.Documents && !c.run.has(row.Name) && !c.meetsConditions(row) {
		return false
	}
	if c.fault == nil {
		c.fault = c.result.add(row, c.matches)
	}
	c.matches++
	return true
}

// meetsConditions parses the value of a row, and notes any misfit.
func (c *Collector) meetsConditions(row *Row) bool {
	c.spent += len(row.Value)
	if row.Head.Type != coord.TypeString || !c.document.Read(row.Value, c.fields) {
		return false
	}
	key := coord.KeyOfEntry(row.Name)
	verdict := c.filter.Judge(&c.document)
	if verdict.Misfit == nil && verdict.Unmet == nil && c.misfit == nil {
		verdict.Misfit = c.document.MisfitIn(c.Plain)
	}
	if verdict.Misfit != nil && c.misfit == nil {
		c.misfit = verdict.Misfit
		if c.FailsAtMisfit {
			c.fault = c.misfit.In(key)
		}
	}
	return verdict.Unmet == nil && ((c.After == "" && c.Through == "") || c.admits(c.rankOf(key)))
}

// admits reports whether a rank is within the selection's bounds.
func (c *Collector) admits(rank string) bool {
	isEarly := c.After != "" && Compare(rank, c.After, c.Descends) <= 0
	isLate := c.Through != "" && Compare(rank, c.Through, c.Descends) > 0
	return !isEarly && !isLate
}

// Compare orders two names or ranks as a walk does.
func Compare(a, b string, reverse bool) int {
	if reverse {
		return strings.Compare(b, a)
	}
	return strings.Compare(a, b)
}

// Complete reports whether no further row could change the result, or a fault has ended it.
func (c *Collector) Complete() bool { return c.fault != nil || c.result.complete(c.matches) }

// Heavy reports whether the result must be sent before it grows further.
func (c *Collector) Heavy() bool { return c.result.bytes() > maxResultBytes }

// Matches returns the number of matches so far.
func (c *Collector) Matches() int { return c.matches }

// Spent returns the bytes that the collector has parsed and built.
func (c *Collector) Spent() int { return c.spent }

// Finish puts the result into w. The matches lack their values.
func (c *Collector) Finish(w *coord.Walked) {
	w.Count = c.matches
	if c.misfit != nil {
		w.Misfit = c.misfit.String()
	}
	if c.fault != nil {
		w.Fault = coord.NewFault(c.fault)
		return
	}
	c.result.finish(w)
}

// count keeps nothing but the number of the matches, up to a limit unless that is 0.
type count struct{ upTo int }

func (count) add(*Row, int) error         { return nil }
func (c count) complete(matches int) bool { return c.upTo > 0 && matches >= c.upTo }
func (count) bytes() int                  { return 0 }
func (count) finish(*coord.Walked)        {}
