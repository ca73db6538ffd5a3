package query

import (
	"context"
	"errors"
	"math"
	"slices"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/term"
)

// A walk meets a misfit (term.Misfit) when it parses a value. But an index hides many of those values: it has the
// array of "tags" far from the entries for "keep". So the nodes mark the keys with such an indexed field, and say with
// each first page whether the prefix has any. Only then does the query walk the marked keys.

// sampledMarks is how many marked keys a query or a change examines. Either is right without the others, because a
// change tests each key again before it writes. An aggregate examines all.
const sampledMarks = 64

// failsAtMisfit reports whether a result that its user has not meant would do harm, or could not be noticed.
func (q *query) failsAtMisfit() bool { return q.ForChange || q.aggregates() }

// namesIndexedField reports whether the marks of a plan's index can concern the query.
func (q *query) namesIndexedField(p *plan) bool {
	named := slices.Concat(q.filter.Fields(), term.CanonicalAll(q.plain))
	return slices.ContainsFunc(p.index.Fields, func(field string) bool { return slices.Contains(named, field) })
}

func (x *execution) seeksMarks() bool {
	return x.plan != nil && x.After == nil && x.namesIndexedField(x.plan)
}

var errFoundMisfit = errors.New("a marked key is a misfit")

// examineMarks looks for a misfit among the keys that the index has marked.
func (x *execution) examineMarks(ctx context.Context, o *outcome) error {
	rows := x.rows
	rows.Fixed = []string{term.Mark}
	rows.Start = ""
	rows.End = ""
	streams := slices.DeleteFunc(x.newStreams(rows), func(s *stream) bool { return !s.executor.First.HasMarks })
	if len(streams) == 0 || o.misfit != "" {
		return nil
	}

	marks := &execution{query: x.query, plan: x.plan, tenant: x.tenant, rows: rows, maxWalked: sampledMarks}
	marks.reading = x.reading
	if x.aggregates() {
		marks.maxWalked = math.MaxInt32
	}
	selection := coord.Selection{
		Documents: true, Where: x.Where, Format: x.format, ForChange: x.ForChange, Plain: x.plain,
		FailsAtMisfit: x.failsAtMisfit(),
	}
	err := marks.drain(ctx, streams, selection, func(w *coord.Walked) error {
		if w.Misfit != "" {
			return errFoundMisfit
		}
		return nil
	})

	o.misfit = marks.progress.misfit
	// The sample may have ended, and a page that only lacks its advice is right.
	if errors.Is(err, coord.ErrQueryTooCostly) || !x.failsAtMisfit() {
		return nil
	}
	return err
}
