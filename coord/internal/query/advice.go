package query

import (
	"fmt"
	"slices"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/term"
)

// A page is wasteful beyond wastedEntries, and wastedPerResult for each key that it returns, skips or counts.
const wastedEntries, wastedPerResult = 1000, 100

// advice returns what would help a page that has met a misfit, or is wasteful, or else "". It names no key, so that a
// client can log it once for all pages of a query.
func (q *query) advice(o *outcome) string {
	if o.misfit != "" {
		return "in some keys, " + o.misfit
	}
	if q.Scan || o.walked <= max(wastedEntries, wastedPerResult*o.results) {
		return ""
	}
	remedy := q.remedy(o.plan, o.sorts)
	return fmt.Sprintf("the query visits over %d entries for each result; %s", wastedPerResult, remedy)
}

// explainCost returns the error of a walk that has reached its limit of entries.
func (q *query) explainCost(walked *plan, sorts bool, maxWalked int) error {
	limit := "any sort or total may"
	if maxWalked == q.MaxVisited {
		limit = "max_visited allows"
	}
	return fmt.Errorf("%w: it needs more than the %d entries that %s; %s",
		coord.ErrQueryTooCostly, maxWalked, limit, q.remedy(walked, sorts))
}

// remedy returns the command for an index that would spare the page some of its walk, if there can be one.
func (q *query) remedy(walked *plan, sorts bool) string {
	existing := q.covering(q.Cluster.View().Topology.Indexes)
	tenants, selectable := coord.PatternOf(q.Tenant)
	for _, order := range [][]string{q.indexOrder(), nil} {
		x := coord.Index{Tenants: tenants, Prefix: q.Prefix, Fields: q.wantedFields(order)}
		exists := slices.ContainsFunc(existing, func(y *coord.Index) bool { return slices.Equal(x.Fields, y.Fields) })
		if exists || !selectable || term.CheckIndex(&x) != nil {
			continue
		}
		better := newPlan(&x, q.filter, order)
		if better == nil || (!better.narrowsBeyond(walked) && (!sorts || q.needsSort(better))) {
			continue
		}
		if q.Scan {
			return "leave out scan, and " + creation(&x)
		}
		return "it lacks an index, so " + creation(&x)
	}
	if q.Scan {
		return "narrow the prefix, or leave out scan"
	}
	return "no further index would help, so narrow it by a condition with =, in or a bound"
}

// missingIndex returns the error of a query that no index fits.
func (q *query) missingIndex() error {
	if q.bindsIndex() {
		return fmt.Errorf("%w: the index of the page token was deleted; begin again without the token",
			coord.ErrIndexNotFound)
	}
	tenants, selectable := coord.PatternOf(q.Tenant)
	x := coord.Index{Tenants: tenants, Prefix: q.Prefix, Fields: q.wantedFields(q.indexOrder())}
	const scan = "set scan to read all keys of the prefix"
	const conditions = `a condition with =, in or a bound, outside of "or" and "some" ` +
		"(in may have up to 256 values, and a field with [] needs = or in)"

	// A command ends its message, so that it can be copied. A count takes no order.
	var advice string
	switch {
	case q.countsAll():
		advice = "a count without conditions needs some index without [] on exactly this prefix; " + scan
	case q.inverted != nil:
		advice = "no index has mixed directions; set max_visited to sort what the conditions select, or " + scan
	case len(x.Fields) == 0 && (q.Count || q.ByKey):
		advice = "an index needs " + conditions + "; add one, or " + scan
	case len(x.Fields) == 0:
		advice = "an index needs order_by, or " + conditions + "; add one, or " + scan
	case !selectable:
		advice = "no index can be for this tenant alone, because its id has a *; " + scan
	case term.CheckIndex(&x) != nil:
		advice = "no index can have this prefix; " + scan
	default:
		advice = "none has exactly this prefix and fitting fields; " + scan + ", or " + creation(&x)
	}
	return fmt.Errorf("%w: %s", coord.ErrIndexNotFound, advice)
}

func creation(x *coord.Index) string {
	return "create one (a * can stand for all tenants, and for a part of the prefix): " + x.Command("create")
}

// wantedFields returns the fields of an index that would fit: the equalities, and then the order or else a range.
func (q *query) wantedFields(order []string) (fields []string) {
	last := order
	for _, c := range q.filter {
		if len(last) == 0 && c.Narrows() && !c.IsEquality() && !term.IsArray(c.Field) {
			last = []string{c.Field}
		}
	}

	for _, operator := range []string{"=", "in"} {
		for _, c := range q.filter {
			longer := coord.Index{Tenants: coord.AllTenants, Fields: slices.Concat(fields, []string{c.Field}, last)}
			if c.Operator != operator || !c.IsEquality() || term.CheckIndex(&longer) != nil {
				continue
			}
			fields = append(fields, c.Field)
			if operator == "in" {
				break
			}
		}
	}
	return append(fields, last...)
}
