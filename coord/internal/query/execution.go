package query

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/reading"
	"github.com/pairdb/coordinator/coord/keyname"
)

// execution runs one plan of a query on the storage nodes, in one or more tries.
type execution struct {
	*query
	plan   *plan // plan is nil for a walk of names.
	view   *cluster.View
	tenant *coord.Tenant

	// rows are those after the query's cursor. first is the name of that cursor, unless the execution sorts.
	rows      coord.Rows
	first     string
	selection coord.Selection
	maxWalked int

	race
	included []coord.Position // included has the keys to which the page of the last try has referred.
	isLong   bool             // isLong is set once a first budget has turned out not to suffice.

	progress
}

// progress is the state of one try.
type progress struct {
	reading *reading.Reading
	// walked counts the rows that the executors have passed, and matched those among them that have matched.
	walked, matched int
	misfit          string
	held            int // held is the memory of an earlier result in the same try.
}

// read returns the outcome of a plan, which is nil for a walk of names, and may probe some others.
func (q *query) read(
	ctx context.Context, v *cluster.View, tenant *coord.Tenant, plan *plan, reserve []*plan,
) (_ *outcome, err error) {
	x := q.newExecution(v, tenant, plan)
	if x == nil {
		return q.nothing(ctx)
	}
	x.race = newRace(reserve)
	reader := q.newReader()
	defer func() {
		q.budget.cost.Rounds += reader.Rounds()
		err = reader.End(ctx, err)
	}()

	for {
		o, err := x.try(ctx, reader)
		switch {
		case !errors.Is(err, reading.ErrTryAgain):
			return o, err
		case ctx.Err() != nil:
			return nil, cluster.AbandonError(ctx)
		case !reader.Claiming():
			if err := q.budget.renew(ctx, 0); err != nil {
				return nil, err
			}
		}
		if x.view, x.tenant, err = q.Cluster.Tenants.Await(ctx, q.Tenant, time.Time{}); err != nil {
			return nil, err
		}
	}
}

func (q *query) newReader() *reading.Reader {
	return &reading.Reader{Service: q.Readings, Meter: q.budget.meter, Payer: q.budget}
}

// newExecution returns nil if the query names keys, and none of them can match.
func (q *query) newExecution(v *cluster.View, tenant *coord.Tenant, plan *plan) *execution {
	x := &execution{query: q, plan: plan, view: v, tenant: tenant, rows: q.rowsOf(tenant, plan)}
	if plan == nil && len(q.names.Keys) > 0 && len(x.rows.Keys) == 0 {
		return nil
	}
	x.selection = q.selectionOf(plan)
	x.maxWalked = cmp.Or(q.MaxVisited, math.MaxInt32)
	if x.selection.Sorts || q.CountUpTo > 0 {
		x.maxWalked = min(x.maxWalked, maxMatches)
	}

	switch {
	case q.After == nil:
	case x.selection.Sorts:
		x.selection.After = q.After.Name
	case q.ByKey && plan != nil && q.After.Name != "":
		x.first = coord.EntryName("", q.After.Name)
	default:
		x.first = q.After.Name
	}
	x.rows = x.rowsAfter(x.rows, x.first, q.names.After != nil && q.names.After.PastFolder)
	return x
}

// rowsOf returns all rows of a plan, or the names of the query if that is nil.
func (q *query) rowsOf(tenant *coord.Tenant, plan *plan) coord.Rows {
	rows := coord.Rows{Keyspace: tenant.Keyspace, Prefix: q.Prefix}
	if plan != nil {
		rows.Index = plan.index.ID()
		rows.Fixed = plan.fixed
		rows.Start = plan.names.Low
		rows.End = plan.names.High
		return rows
	}

	rows.Start = q.names.Start
	rows.End = q.names.End
	keys := q.names.Keys
	if len(keys) == 0 && q.names.SelectsOneKey() {
		keys = []string{q.Prefix} // The reading then needs only that key's replicas, and no repair of other keys.
	}
	rows.Keys = slices.Grow(rows.Keys, len(keys))
	for _, key := range keys {
		inDatabase := q.names.Database == coord.AllDatabases || q.names.Database == keyname.Database(key)
		if inDatabase && !coord.IsInternalKey(key) && strings.HasPrefix(key, q.Prefix) {
			rows.Keys = append(rows.Keys, coord.Position{Token: tenant.Token(key), Key: key})
		}
	}
	return rows
}

// rowsAfter returns the rows that follow a name, which may be empty, or that follow its whole folder.
func (x *execution) rowsAfter(rows coord.Rows, name string, pastFolder bool) coord.Rows {
	above := name + "\x00"
	if folder := x.folderOf(name); pastFolder && folder != "" {
		name = folder
		above = coord.IntervalOf(folder, "", "").High
	}
	switch {
	case name == "":
	case x.walksBack():
		rows.End = min(name, cmp.Or(rows.End, name))
	default:
		rows.Start = max(rows.Start, above)
	}
	return rows
}

// selectionOf returns what the executors must keep of the rows of a plan, which may be nil.
func (q *query) selectionOf(plan *plan) coord.Selection {
	s := coord.Selection{
		Format: q.format, ForChange: q.ForChange, Plain: q.plain, FailsAtMisfit: q.failsAtMisfit(), Descends: q.Reverse,
		Offset: q.Offset, Limit: q.Limit, OmitsOffset: true, CountUpTo: q.CountUpTo,
		MaxBytes: q.maxBytes(), MaxValue: -1, Collections: q.names.Metadata, Delimiter: q.names.Delimiter,
	}
	if q.needsSort(plan) {
		s.Sorts = true
		s.OrderBy = q.OrderBy
		s.Inverted = q.inverted
		s.ByKey = q.ByKey
		s.OmitsOffset = false
		s.Limit++ // One more shows whether the result ends with the page.
	}

	switch {
	case q.returnsValues() && q.names.ShortValues:
		s.MaxValue = coord.ShortValueBytes
	case q.returnsValues():
		s.MaxValue = math.MaxInt32
	case q.Count:
		s.MaxBytes = math.MaxInt
	}
	if q.Count && q.Limit > 0 && !q.collects() {
		s.Offset = q.Limit - 1
		s.Limit = 1 // A part of a count needs only its last name.
	}

	if q.Limit == 0 {
		q.addAggregate(&s, plan)
	}
	decidedByIndex := plan != nil && len(plan.rest) == 0 && (!s.Sorts || s.ByKey) && !s.Aggregates()
	if !q.listing && !decidedByIndex {
		s.Documents = true
		s.Where = q.Where
	}
	return s
}

// addAggregate gives a selection the query's groups and measures.
func (q *query) addAggregate(s *coord.Selection, plan *plan) {
	s.GroupBy = q.GroupBy
	s.Sum = q.Sum
	s.Min = q.Min
	s.Max = q.Max
	s.RunFields, s.InRuns = q.groupingFields(plan)
}

// walksBack reports whether the rows are passed from the last one. A sort takes them forwards, which is faster.
func (x *execution) walksBack() bool { return x.Reverse && !x.selection.Sorts }

// walksAll reports whether the result depends on every row.
func (x *execution) walksAll() bool { return x.selection.Limit == 0 || x.selection.Sorts }

// try makes one try. The error may be reading.ErrTryAgain.
func (x *execution) try(ctx context.Context, reader *reading.Reader) (*outcome, error) {
	req := reading.Request{
		View: x.view, Tenant: x.tenant, Ranges: []coord.Rows{x.rows}, Reverse: x.walksBack(), Walk: x.firstWalk(),
	}
	if x.includes() {
		req.Extensible = x.Include.Prefixes
	}
	if len(x.included) > 0 {
		req.Ranges = append(req.Ranges, coord.Rows{Keyspace: x.tenant.Keyspace, Keys: x.included})
	}
	g, err := reader.Open(ctx, req)
	if err != nil {
		return nil, err
	}
	defer g.Close(ctx)

	x.progress = progress{reading: g}
	if err := x.reviewFirstWalks(ctx); err != nil {
		return nil, err
	}
	if err := g.Finish(ctx); err != nil {
		return nil, err
	}

	o, err := x.collect(ctx, x.firstStreams())
	if err == nil {
		err = x.examineMarks(ctx, o)
	}
	if err == nil && x.includes() {
		err = x.include(ctx, o)
	}
	return o, err
}

// firstWalk returns the budget before the reading is final. It is small, because a change would waste it.
func (x *execution) firstWalk() coord.Walk {
	walk := x.walkOf(&x.selection, 0, 1)
	walk.SeeksMarks = x.seeksMarks()
	walk.Keeps = x.includes() || (x.aggregates() && x.Limit > 0)
	walk.GivesUpAfter = x.givesUpAfter
	if x.isLong {
		walk.Budget = coord.Work{}
	}
	return walk
}

// walkOf returns the share of one of some executors in the budget that is left, after a number of rows.
func (x *execution) walkOf(s *coord.Selection, walked, executors int) coord.Walk {
	// The budgets grow with the work that they have needed, so that most stay short.
	names := max(coord.ShortWalkNames, 8*walked)
	if wanted := max(s.Offset+s.Limit, s.CountUpTo); !s.Sorts && (wanted <= x.budget.size.Names || walked > 0) {
		names = max(names, 4*wanted)
	}
	if n := len(x.rows.Keys); n > 0 && n <= coord.ShortWalkNames {
		names = coord.ShortWalkNames
	}
	bytes := x.budget.bytesLeft() / executors
	if names == coord.ShortWalkNames {
		bytes = min(bytes, coord.ShortWalkBytes)
	}
	names = min(names, x.budget.namesLeft()/executors, x.maxWalked-x.walked+1) // One more row exceeds the limit.

	walk := coord.Walk{Selection: *s, Budget: coord.Work{Names: max(names, 1), Bytes: max(bytes, 1)}}
	walk.ValueBytes = min(walk.Budget.Bytes, s.MaxBytes, maxPageBytes)
	if x.plan == nil && len(x.rows.Keys) == 0 {
		dead := x.Cluster.NewDeadNames()
		walk.DeadRun = dead.MinRun()
	}
	return walk
}

// reviewFirstWalks decides whether a try with these first walks is worth being made final.
func (x *execution) reviewFirstWalks(ctx context.Context) error {
	if x.reading.Walk.Budget.Names == 0 {
		return nil
	}
	var walked, matched int
	complete := true
	for _, e := range x.reading.Executors {
		walked += e.First.Rows
		matched += e.First.Count
		complete = complete && e.First.Complete
	}
	if complete {
		return nil
	}

	if err := x.probeIfWasteful(ctx, walked, matched); err != nil {
		return err
	}
	// A page that ends early depends on fewer rows than one that needs a further walk.
	if x.givesUpAfter > 0 && !x.walksAll() && walked >= 2*matched && x.goFurther() {
		return reading.ErrTryAgain
	}
	x.isLong = true
	return nil
}

// collect returns the outcome of a final reading.
func (x *execution) collect(ctx context.Context, streams []*stream) (o *outcome, err error) {
	switch {
	case x.selection.Sorts:
		o, err = x.rank(ctx, streams)
	case x.selection.Limit == 0:
		o = &outcome{ended: true}
		o.count, o.groups, err = x.tally(ctx, streams, x.selection)
		o.results = o.count
	default:
		o, err = x.fillPage(ctx, streams)
	}
	if err == nil && x.aggregates() && x.Limit > 0 {
		o.groups, err = x.tallyPart(ctx, o)
	}
	if err != nil {
		return nil, err
	}

	o.plan = x.plan
	o.sorts = x.selection.Sorts
	o.walked = x.walked
	o.misfit = x.progress.misfit
	return o, x.fetchValues(ctx, o)
}

// goesOn comes before a further walk. It waits until the tenant has paid for the work so far, and reports false if the
// page should end instead, which it may.
func (x *execution) goesOn(ctx context.Context, mayEnd bool) (bool, error) {
	if mayEnd && x.mayEndEarly() && time.Now().After(x.ends) {
		return false, nil
	}
	err := x.budget.renew(ctx, 0)
	if err != nil && mayEnd && x.mayEndEarly() {
		return false, nil
	}
	if err == nil {
		// The tenant may have been closed meanwhile, or the caller may have lost it.
		_, _, err = x.Cluster.Tenants.Await(ctx, x.Tenant, time.Time{})
	}
	return err == nil, err
}

// mayEndEarly reports whether the page may end before it is full. A read of many keys does so only if the tenant's
// rates hold it back, because no repetition would get further.
func (x *execution) mayEndEarly() bool {
	if x.readsManyKeys() {
		return x.budget.waited
	}
	return !x.Whole && !x.selection.Sorts && x.CountUpTo == 0
}

// reserve makes sure that the tenant has the memory for a result.
func (x *execution) reserve(bytes int) error { return x.budget.reserve(x.held + bytes) }
