package query

import (
	"context"
	"errors"
	"slices"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/term"
)

// A page meets a misfit (term.Misfit) when it parses a value. But an index hides many of those values: it has the
// array of "tags" far from the entries for "keep". So the nodes mark the keys with such an indexed field, and say with
// each page whether the prefix has any. Only then does the query walk the marked keys.

// sampledMarks is how many marked keys a query or a change examines. Either is right without the others, because a
// change tests each key again before it writes. An aggregate examines all.
const sampledMarks = 64

// failsAtMisfit reports whether a result that its user has not meant would do harm, or could not be noticed.
func (q *query) failsAtMisfit() bool { return q.ForChange || q.aggregates() }

// matches reports whether a key's value meets the conditions, and notes any misfit.
func (p *page) matches(key string, value []byte) bool {
	if !p.document.Read(value, p.fields) {
		return false
	}
	verdict := p.filter.Judge(&p.document)
	if verdict.Misfit == nil && verdict.Unmet == nil && p.misfit == nil {
		verdict.Misfit = p.document.MisfitIn(p.plain)
	}

	// A sort by key meets the keys of earlier pages again, in which a patch may have made the array.
	isPast := p.ByKey && p.after != "" && p.compare(key, p.after) <= 0
	if verdict.Misfit != nil && p.misfit == nil && !isPast {
		p.misfit = verdict.Misfit
		if p.fault == nil && (p.failsAtMisfit() || p.seeksMisfit()) {
			p.fault = p.misfit.In(key)
		}
	}
	return verdict.Unmet == nil
}

// seeksMisfit reports whether the query is a walk of marked keys.
func (q *query) seeksMisfit() bool { return q.onlyPlan != nil && q.onlyPlan.marks }

// examineMarks follows the first page of a query, and looks for a misfit among the keys that its index has marked.
func (p *page) examineMarks(ctx context.Context, m coord.Meter) error {
	if !p.hasMarks.Load() || p.misfit != nil || p.After != nil {
		return nil
	}
	named := slices.Concat(p.filter.Fields(), term.CanonicalAll(p.plain))
	if !slices.ContainsFunc(p.plan.index.Fields, func(field string) bool { return slices.Contains(named, field) }) {
		return nil
	}

	for after := ""; ; {
		walk := p.walkOfMarks(after)
		marked, err := walk.execute(ctx, m)
		p.budget.cost.Visited += walk.budget.cost.Visited
		p.misfit = walk.misfit
		switch {
		case !p.failsAtMisfit():
			return nil // The page is right without advice.
		case errors.Is(err, coord.ErrQueryTooCostly):
			return nil // The sample has ended.
		case err != nil || marked.ended || !p.aggregates():
			return err
		}
		after = marked.last
	}
}

// walkOfMarks returns a query that judges the marked keys after a name, and fails at the first misfit.
func (p *page) walkOfMarks(after string) *query {
	walk := &query{Runner: p.Runner, format: p.format, filter: p.filter, plain: p.plain}
	walk.onlyPlan = &plan{index: p.plan.index, fixed: []string{term.Mark}, marks: true}
	walk.QueryRequest = coord.QueryRequest{
		Tenant: p.Tenant, Prefix: p.Prefix, ForChange: p.ForChange, Count: true, Limit: maxStretch,
		After: &coord.QueryCursor{Name: after},
	}
	if !p.aggregates() {
		walk.MaxVisited = sampledMarks
	}
	return walk
}
