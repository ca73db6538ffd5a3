package query

import (
	"cmp"

	"github.com/pairdb/coordinator/coord"
)

// outcome is the final result of a walk.
type outcome struct {
	plan  *plan // plan is nil after a walk of names.
	sorts bool

	// shown has the keys after the offset, in order. Those of a count have only their names and sizes, or are missing.
	shown  []coord.Match
	count  int // count is coord.QueryPage.Count.
	total  int
	groups []coord.Group

	// last is the name or the rank after which the next page begins, unless the walk has ended.
	last       string
	pastFolder bool // pastFolder is set if the page has listed the folder of last.
	ended      bool
	full       bool // full is set if the next key would exceed the page's bytes.

	// walked counts the rows that the walk has passed, and results the matches that it has shown, skipped or counted.
	walked, results int
	misfit          string // misfit describes the first term.Misfit, or is empty.

	hasMarks bool // hasMarks is set if the marked keys have yet to be examined (misfits.go).
	followed bool // followed is set if coord.Inclusion.Follow has had the page.
}

// answer returns what a query shows of its outcome.
func (q *query) answer(o *outcome) (coord.QueryPage, error) {
	page, err := q.loopPage(o)
	page.Total = o.total
	page.Advice = q.advice(o)
	page.Groups = o.groups
	return page, err
}

// queryPage returns the keys of an outcome, and its cursor.
func (q *query) queryPage(o *outcome) coord.QueryPage {
	page := coord.QueryPage{Count: o.count, Full: o.full}
	if !o.ended {
		page.Next = q.cursor(o)
		page.Next.Name = o.last
		if q.ByKey {
			page.Next.Name = coord.KeyOfEntry(o.last)
		}
	}
	if q.Count || len(o.shown) == 0 {
		return page
	}

	page.Keys = make([]string, len(o.shown))
	page.Metadata = make([]coord.KeyMetadata, len(o.shown))
	if q.Values {
		page.Values = make([]coord.ListedValue, len(o.shown))
	}
	for i := range o.shown {
		m := &o.shown[i]
		page.Keys[i] = m.Key()
		page.Metadata[i] = m.KeyMetadata
		if q.Values {
			page.Values[i] = coord.ListedValue{Index: i, Value: m.Value, Expires: m.Expires}
		}
	}
	return page
}

// cursor returns a cursor of the query and of an outcome's index, at the beginning.
func (q *query) cursor(o *outcome) *coord.QueryCursor {
	cursor := &coord.QueryCursor{Query: q.hash}
	if o.plan != nil {
		cursor.Index = o.plan.index.CursorID()
	}
	return cursor
}

func (q *query) returnsValues() bool { return q.Values && !q.Count }

// maxBytes returns the limit for the keys and values of a page with several keys.
func (q *query) maxBytes() int {
	if q.Whole {
		return cmp.Or(q.MaxBytes, coord.MaxWholeBytes)
	}
	return min(cmp.Or(q.MaxBytes, maxPageBytes), maxPageBytes)
}

// mayBeEmpty reports whether even the first key must fit into the page's bytes. The caller of a listing with few bytes
// asks again if they do not suffice, and must not pay for a value twice.
func (q *query) mayBeEmpty() bool { return q.listing && !q.Whole && q.maxBytes() < maxPageBytes }
