package query

import (
	"cmp"
	"slices"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/term"
)

// plan is how an index serves a query.
type plan struct {
	index *coord.Index
	fixed []string       // fixed is coord.IndexRequest.Fixed.
	free  []string       // free has the index's fields after the fixed ones. They order the entries.
	names coord.Interval // names bounds the entries by the first free field. It is zero if that has no bounds.
	rest  term.Filter    // rest has the conditions that only a value can decide.
	marks bool           // marks is set if the plan walks the marked keys, and not the entries.
}

func (p *plan) fixedFields() int { return len(p.index.Fields) - len(p.free) }

func (p *plan) fixedBytes() (bytes int) {
	for _, terms := range p.fixed {
		bytes += len(terms)
	}
	return bytes
}

func (p *plan) bounded() bool { return p.names != coord.Interval{} }

func (p *plan) selectsNothing() bool {
	return len(p.fixed) == 0 || (p.bounded() && p.names.Low >= p.names.High)
}

// narrowed returns the fields whose conditions select the plan's entries. A nil plan is a scan, and has none.
func (p *plan) narrowed() []string {
	switch {
	case p == nil:
		return nil
	case p.bounded():
		return p.index.Fields[:p.fixedFields()+1]
	}
	return p.index.Fields[:p.fixedFields()]
}

// narrowsBeyond reports whether the plan selects its entries by a field that another plan does not.
func (p *plan) narrowsBeyond(other *plan) bool {
	isNew := func(field string) bool { return !slices.Contains(other.narrowed(), field) }
	return slices.ContainsFunc(p.narrowed(), isNew)
}

// bindsIndex reports whether the request has a cursor that has a meaning only in its own index.
func (q *query) bindsIndex() bool { return q.After != nil && !q.After.Collects && !q.ordered() }

// covering returns the indexes that have the query's keys, and can continue its cursor.
func (q *query) covering(all []coord.Index) (indexes []*coord.Index) {
	for i := range all {
		x := &all[i]
		prefix, ok := x.PrefixOf(q.Prefix)
		if !ok || prefix != q.Prefix || !x.Tenants.Match(q.Tenant) || x.Format != q.format {
			continue
		}
		if !q.bindsIndex() || q.After.Index == x.CursorID() {
			indexes = append(indexes, x)
		}
	}
	return indexes
}

// plans returns the ways in which some covering indexes may serve the query, the best first.
func (q *query) plans(indexes []*coord.Index) (plans []*plan) {
	if q.inverted == nil {
		plans = q.plansBy(indexes, q.OrderBy)
	}
	if len(plans) == 0 && q.MaxVisited > 0 {
		plans = q.narrowing(indexes)
	}

	if first := cmp.Or(q.winner, q.uniquePlan(indexes)); first != nil {
		plans = slices.DeleteFunc(plans, func(p *plan) bool { return p.index == first.index })
		plans = slices.Insert(plans, 0, first)
	}
	return plans
}

// plansBy returns the plans that have an order: first those with most merit, and among them the oldest index.
func (q *query) plansBy(indexes []*coord.Index, orderBy []string) (plans []*plan) {
	for _, x := range indexes {
		if q.countsAll() {
			orderBy = x.Fields // Without [], every JSON object has exactly one entry.
		}
		if p := newPlan(x, q.filter, orderBy); p != nil && q.checkSort(p) == nil {
			plans = append(plans, p)
		}
	}
	slices.SortStableFunc(plans, func(a, b *plan) int { return q.merit(b) - q.merit(a) })
	return plans
}

// merit is higher for a plan that fixes more fields, and among those for one whose entries tell their groups.
func (q *query) merit(p *plan) int {
	if _, tellsGroups := q.groupingFields(p); tellsGroups {
		return 2*p.fixedFields() + 1
	}
	return 2 * p.fixedFields()
}

// narrowing returns the plans that narrow by some conditions, even if they need a sort.
func (q *query) narrowing(indexes []*coord.Index) []*plan { return q.plansBy(indexes, nil) }

// uniquePlan returns a plan that looks up one value in a unique index, or nil. No other plan can have fewer entries.
func (q *query) uniquePlan(indexes []*coord.Index) *plan {
	for _, x := range indexes {
		if !x.Unique {
			continue
		}
		p := newPlan(x, q.filter, nil)
		if p != nil && len(p.free) == 0 && len(p.fixed) == 1 && term.IsValue(p.fixed[0]) && q.checkSort(p) == nil {
			return p
		}
	}
	return nil
}

// indexOrder returns the fields with which an index must end to spare the query a sort, if any index can.
func (q *query) indexOrder() []string {
	if q.inverted != nil {
		return nil
	}
	return q.OrderBy
}

// countsAll reports whether the query counts all JSON objects of its prefix, in any order.
func (q *query) countsAll() bool { return q.Count && len(q.filter) == 0 && len(q.OrderBy) == 0 }

// newPlan returns the plan for an index, or nil if the index does not fit.
func newPlan(x *coord.Index, filter term.Filter, orderBy []string) *plan {
	p := &plan{index: x, fixed: []string{""}, free: x.Fields, rest: slices.Clone(filter)}
	for len(p.free) > len(orderBy) {
		at := p.equalityOn(p.free[0])
		if at < 0 {
			break
		}
		p.fix(at)
	}
	if len(p.free) > 0 {
		p.narrow()
	}

	switch {
	case slices.ContainsFunc(p.free, term.IsArray):
		return nil // A key would appear once for each element, and not at all without one.
	case len(orderBy) > 0 && !slices.Equal(p.free, orderBy):
		return nil
	case len(orderBy) == 0 && p.fixedFields() == 0 && !p.bounded():
		return nil // This would be a scan that nobody has asked for.
	}
	return p
}

// equalityOn returns the place in p.rest of a condition that can fix a field, or -1.
// Only one fixed field may have alternatives, or their numbers would multiply.
func (p *plan) equalityOn(field string) int {
	return slices.IndexFunc(p.rest, func(c term.Condition) bool {
		return c.Field == field && c.IsEquality() && min(len(c.Terms), len(p.fixed)) <= 1
	})
}

// fix fixes the first free field by the condition p.rest[at].
func (p *plan) fix(at int) {
	var fixed []string
	for _, earlier := range p.fixed {
		for _, value := range p.rest[at].Terms {
			fixed = append(fixed, earlier+value.Low)
		}
	}
	p.fixed = fixed
	p.free = p.free[1:]
	p.rest = slices.Delete(p.rest, at, at+1)
}

// narrow bounds the entries by the conditions on the first free field.
func (p *plan) narrow() {
	bounds := func(c term.Condition) bool { return c.Field == p.free[0] && c.Narrows() }
	for _, c := range p.rest {
		if bounds(c) {
			names := cmp.Or(p.names, term.All())
			around := hull(c.Terms)
			p.names = coord.Interval{Low: max(names.Low, around.Low), High: min(names.High, around.High)}
		}
	}
	p.rest = slices.DeleteFunc(p.rest, func(c term.Condition) bool { return bounds(c) && c.IsExact() })
}

// hull returns the least interval that contains some intervals of terms.
func hull(intervals []coord.Interval) coord.Interval {
	all := coord.Interval{Low: term.All().High}
	for _, i := range intervals {
		all = coord.Interval{Low: min(all.Low, i.Low), High: max(all.High, i.High)}
	}
	return all
}
