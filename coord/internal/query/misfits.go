package query

import (
	"context"
	"errors"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/term"
)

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
func (q *query) seeksMisfit() bool { return q.onlyPlan != nil }

// examineMergedMarks follows a first page that was merged, and looks for a misfit among the marked keys.
func (q *query) examineMergedMarks(ctx context.Context, m coord.Meter, o *outcome) error {
	if !o.hasMarks || o.misfit != "" || q.After != nil || !q.namesIndexedField(o.plan) {
		return nil
	}

	for after := ""; ; {
		walk := q.walkOfMarks(o.plan, after)
		marked, err := walk.execute(ctx, m)
		if walk.budget != nil {
			q.budget.cost.Visited += walk.budget.cost.Visited
		}
		if walk.misfit != nil {
			o.misfit = walk.misfit.String()
		}
		switch {
		case !q.failsAtMisfit():
			return nil // The page is right without advice.
		case errors.Is(err, coord.ErrQueryTooCostly):
			return nil // The sample has ended.
		case err != nil || marked.ended || !q.aggregates():
			return err
		}
		after = marked.last
	}
}

// walkOfMarks returns a query that judges the keys which a plan's index has marked after a name, and fails at the first
// misfit.
func (q *query) walkOfMarks(p *plan, after string) *query {
	walk := &query{Runner: q.Runner, format: q.format, filter: q.filter, plain: q.plain, merges: true}
	walk.onlyPlan = &plan{index: p.index, fixed: []string{term.Mark}, marks: true}
	walk.QueryRequest = coord.QueryRequest{
		Tenant: q.Tenant, Prefix: q.Prefix, ForChange: q.ForChange, Count: true, Limit: maxStretch,
		After: &coord.QueryCursor{Name: after},
	}
	if !q.aggregates() {
		walk.MaxVisited = sampledMarks
	}
	return walk
}
