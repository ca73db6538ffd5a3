// Package query finds the keys whose JSON values meet some conditions, by a secondary index or by a scan.
//
// If an index's entry lived on other nodes than its key, every write of an indexed field would be a transaction.
// Repair, imports and undo would each have to know the indexes too.
//
// The indexes are local, as in Cassandra: each node indexes the versions that it holds, and a query is a listing in
// another order. The price is that a query asks all replica sets, unless its prefix lies in one partition.
//
// The invariant: a page, a count or an aggregate is the result of its request on the snapshots of one final reading
// (package reading). The nodes filter, sort and add (package collect), and this package only merges their results.
//
// # Plans
//
// A query is one walk, over an index or over names (plan.go). A walk that rejects most of its entries probes other
// indexes, and begins again with one that has fewer (race.go). A wasteful page answers, and names the index that it
// lacks (advice.go). A value that the query cannot compare as it was meant fails a change or an aggregate (marks.go).
//
// # Whole answers
//
// An execution has a stream for each executor, which walks budget by budget, at the pace of the tenant's rates
// (budget.go).
//
//   - A page merges the streams in order (pager.go). It is short only at the end, at its limit of bytes, or after half
//     of its time, unless it must be whole.
//   - A count, an aggregate and a sort take all rows, in any order (totals.go).
//   - A listing by name is a scan without conditions, and a read of many keys is a listing of given names (listing.go).
//   - The keys to which a page refers join its reading (include.go).
//   - A loop in the order of names is a walk, and has no limit. Any other gets cursors that contain names (loop.go).
//
// # Transactions and unique values
//
// A transaction's range is a listing whose reading waits for no lock, and is checked later (span.go). The search for a
// unique value serves a write, which must wait for no repair. So it needs no reading: a majority sends its entries, and
// the search reads the keys on which those disagree (search.go).
//
// # Merged pages
//
// Before coord.ClusterVersion9, a majority sends all entries, and the coordinator merges and filters them (merged.go).
//
// The command "make test PART=query" tests this package.
package query

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/guard"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/kv"
	"github.com/pairdb/coordinator/coord/internal/moment"
	"github.com/pairdb/coordinator/coord/internal/reading"
	"github.com/pairdb/coordinator/coord/term"
)

// Runner runs queries. A Runner is safe for concurrent use.
type Runner struct {
	Cluster  *cluster.Cluster
	Readings *reading.Service
	Executor *kv.Executor
	// Settle gives each undecided key the version that a quorum read finds, after waiting for any lock.
	// It may omit the values above maxValue bytes.
	Settle func(
		ctx context.Context, m coord.Meter, tenant string, keys []coord.KeyVersion, maxValue int,
	) (omitted []bool, _ error)

	// Visits and Reads add up the costs of all queries, and Claims counts the pages that have held back writers.
	Visits, Reads, Claims atomic.Uint64
	Advised               atomic.Uint64 // Advised counts the pages with advice.
}

// Query returns a page of a query, which shows one moment during the call (see package reading).
//
// Besides the errors of a listing, Query can fail with coord.ErrIndexNotFound, coord.ErrIndexBuilding,
// coord.ErrQueryTooCostly, coord.ErrNotANumber, coord.ErrNotComparable and coord.ErrContention.
func (r *Runner) Query(ctx context.Context, m coord.Meter, req coord.QueryRequest) (page coord.QueryPage, err error) {
	q := &query{Runner: r, QueryRequest: req}
	if err := q.parse(); err != nil {
		return page, err
	}
	q.Whole = q.Whole || q.Limit == 0
	if err := q.nameKeys(); err != nil {
		return page, err
	}
	q.prepareLoop()
	q.names.Tenant = q.Tenant
	q.names.Prefix = q.Prefix
	q.names.Reverse = q.Reverse
	q.names.End = coord.IntervalOf(q.Prefix, "", "").High // A listing without bounds may choose another order.

	page, err = q.page(ctx, m)
	if page.Advice != "" {
		r.Advised.Add(1)
	}
	page.Index = q.index
	if q.budget != nil {
		page.Cost = q.budget.cost
	}
	return page, err
}

// page returns the page of a valid query.
func (q *query) page(ctx context.Context, m coord.Meter) (coord.QueryPage, error) {
	o, err := q.execute(ctx, m)
	if err == nil {
		err = q.examineMergedMarks(ctx, m, o)
	}
	if err != nil {
		return coord.QueryPage{}, err
	}
	page, err := q.answer(o)
	if err != nil || !q.includes() || o.followed {
		return page, err
	}
	// No reading has served the page, so the keys have a moment of their own.
	list := func(req coord.KeysRequest) (coord.KeysPage, error) { return q.Keys(ctx, m, req) }
	return page, q.Include.Follow(&page, list)
}

// execute returns the outcome of a valid query.
func (q *query) execute(ctx context.Context, m coord.Meter) (*outcome, error) {
	if err := q.Cluster.InFlight.Begin(); err != nil {
		return nil, err
	}
	defer q.Cluster.InFlight.End()

	q.budget = newBudget(m)
	defer q.budget.memory.Release()
	q.reader = moment.Reader{Cluster: q.Cluster, Spend: q.budget.visitInVain, Claims: &q.Claims}
	q.ends = time.Now().Add(q.fillTime(ctx))

	o, err := q.run(guard.Pinned(ctx))
	q.budget.cost.Rounds += q.reader.Rounds()
	if !q.listing {
		q.Visits.Add(uint64(q.budget.cost.Visited))
		q.Reads.Add(uint64(q.budget.cost.Reads))
	}
	return o, q.reader.End(ctx, err)
}

// maxFillTime is when a page that need not be whole ends at the latest, with a cursor.
const maxFillTime = 5 * time.Second

// fillTime returns for how long a page scans that may end early. The rounds need time too.
func (q *query) fillTime(ctx context.Context) time.Duration {
	deadline, ok := ctx.Deadline()
	switch {
	case !ok:
		return maxFillTime
	case q.readsManyKeys():
		return time.Until(deadline) / 5 * 4 // The rest would show another moment.
	case q.ForChange && q.After == nil:
		return time.Until(deadline) / 2 // The rest would be changed by another transaction.
	}
	return min(time.Until(deadline)/2, maxFillTime)
}

// readsManyKeys reports whether the request is a listing of given names.
func (q *query) readsManyKeys() bool { return q.listing && len(q.names.Keys) > 0 }

// query is the state of one request.
type query struct {
	*Runner
	coord.QueryRequest
	format coord.TermFormat
	filter term.Filter
	plain  []string // plain has the fields whose values each match needs: those of the order, groups and measures.
	hash   uint64   // hash is coord.QueryCursor.Query.
	// inverted says which fields of OrderBy descend. It is nil unless their directions are mixed.
	inverted []bool

	names coord.KeysRequest // names selects the keys of a scan.
	// listing is set if every live key matches. The page then has what names asks for.
	listing bool
	wanted  int // wanted is how many names a loop collects.

	onlyPlan *plan // onlyPlan is nil except in a merged walk of marks (misfits.go).

	index      *coord.Index // index is the one that was tried last.
	winner     *plan        // winner is nil until a probe has found a better plan than the first.
	depletions int          // depletions counts the attempts that have run out of spares.

	merges bool         // merges is set once a reading has turned out to be impossible (merged.go).
	misfit *term.Misfit // misfit is the first that the latest page has met, or nil.

	budget *budget
	reader moment.Reader
	ends   time.Time // ends is when a page that need not be whole stops scanning.
}

func (q *query) order() coord.Order {
	if q.Reverse {
		return coord.ByNameReversed
	}
	return coord.ByName
}

// run makes attempts at the page. The rounds and any claim outlast each of them.
func (q *query) run(ctx context.Context) (*outcome, error) {
	// Each page parses the conditions again. Long ones must still leave it a budget with which it can advance.
	q.budget.receive(len(q.Where))
	if len(q.Candidates) > 0 {
		q.budget.meter.Spend(coord.Operations(len(q.Candidates))) // Each costs as much as a get.
	}

	for {
		if err := q.budget.renew(ctx, 0); err != nil {
			return nil, err
		}
		v, tenant, err := q.Cluster.Tenants.Await(ctx, q.Tenant, time.Time{})
		if err != nil {
			return nil, err
		}
		o, err := q.attempt(ctx, v, tenant)
		if errors.Is(err, moment.ErrScanAgain) || errors.Is(err, errBetterPlan) {
			continue
		}

		// If a node knows a newer ring, keys may have moved, so the page begins again with that ring.
		stale, ok := errors.AsType[*coord.StaleRingError](err)
		if !ok {
			return o, err
		}
		if err := q.Cluster.LearnRing(ctx, stale.Epoch); err != nil {
			return nil, err
		}
	}
}

// attempt fills the page by the best plan that is known so far.
func (q *query) attempt(ctx context.Context, v *cluster.View, tenant *coord.Tenant) (*outcome, error) {
	switch {
	case q.onlyPlan != nil:
		return q.useIndex(ctx, v, tenant, []*plan{q.onlyPlan}, nil)
	case q.Candidates != nil && len(q.Candidates) == 0:
		return q.nothing(ctx)
	case q.Scan:
		return q.scanNames(ctx, v, tenant, nil)
	}

	indexes := q.covering(v.Topology.Indexes)
	plans := q.plans(indexes)
	mayScan := q.MaxVisited > 0 && (!q.bindsIndex() || q.After.Index == 0)
	switch {
	case len(plans) == 0 && mayScan:
		return q.scanNames(ctx, v, tenant, nil)
	case len(plans) == 0:
		return nil, q.missingIndex()
	case q.ByKey && q.After != nil && q.winner == nil && q.needsSort(plans[0]):
		// A sort would walk all matches again for each page. If they are many, the names lead to the next ones sooner.
		return q.scanNames(ctx, v, tenant, plans[:min(len(plans), maxReserve)])
	}

	o, err := q.useIndex(ctx, v, tenant, plans, indexes)
	if mayScan && !q.bindsIndex() && errors.Is(err, coord.ErrIndexBuilding) && q.checkSort(nil) == nil {
		return q.scanNames(ctx, v, tenant, nil)
	}
	return o, err
}

// scanNames reads the page from the names that query.names selects, and may probe some plans.
func (q *query) scanNames(
	ctx context.Context, v *cluster.View, tenant *coord.Tenant, reserve []*plan,
) (*outcome, error) {
	if err := q.checkSort(nil); err != nil {
		return nil, err
	}
	q.index = nil
	return q.walk(ctx, v, tenant, nil, reserve, false)
}

// useIndex reads the page by the first plan whose index enough nodes have built. So a new index disturbs no query.
// The walk may probe some other indexes.
func (q *query) useIndex(
	ctx context.Context, v *cluster.View, tenant *coord.Tenant, plans []*plan, others []*coord.Index,
) (*outcome, error) {
	// While another index is left to try, no slow node is waited for. So those indexes get a second, patient attempt.
	hasty := plans[:len(plans)-1]
	for i, plan := range append(plans, hasty...) {
		q.index = plan.index
		if plan.selectsNothing() {
			return q.nothing(ctx)
		}

		o, err := q.walk(ctx, v, tenant, plan, q.reserveOf(plan, others), i < len(hasty))
		if !lacksIndex(err) {
			return o, err
		}
	}
	return nil, errBuilding(q.index)
}

func errBuilding(index *coord.Index) error {
	return fmt.Errorf("%w: too few storage nodes have finished %s; see: coordinator index list",
		coord.ErrIndexBuilding, index)
}

// lacksIndex reports whether a scan has failed only because some nodes have not built an index.
func lacksIndex(err error) bool {
	failed, ok := errors.AsType[*coord.QuorumError](err)
	if !ok {
		return errors.Is(err, coord.ErrIndexIncomplete)
	}
	responded := failed.Have
	for _, replica := range failed.Replicas {
		if errors.Is(replica.Err, coord.ErrIndexIncomplete) {
			responded++
		}
	}
	return responded > failed.Have && responded >= failed.Need
}
