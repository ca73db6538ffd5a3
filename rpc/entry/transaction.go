package entry

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/panics"
	"github.com/pairdb/coordinator/rpc/entry/check"
	"github.com/pairdb/coordinator/rpc/limit"
)

// Transaction is a client's transaction before validation. Gate.StartTransaction sets the deadline.
type Transaction struct {
	coord.TransactionRequest
	Raw  bool // Raw permits the keys of any Redis database, not only of database 0.
	Cost int  // Cost estimates the CPU work of Run in bytes handled, without the keys' values.
	// A Timeout above 0 can shorten the timeout in Options.
	Timeout time.Duration
	// Budget limits the work of each call of Run.
	// The Gate fills in Budget, and Run must pass &Budget to coord.NewDraft.
	Budget coord.Budget
	// Continues marks a further attempt of a request that was already admitted, such as a script. The bytes that the
	// earlier attempts have used must not make the rate limit reject this attempt.
	Continues bool
	// Scripted is set if Run may run Lua. Its CPU time is then measured only if Cost is above coord.CheapBytes.
	Scripted bool
	// Operations is how many operations the transaction counts as in the tenant's rate, if it has fewer keys.
	Operations int
	// A non-nil Superseded is asked about a failure without effect, and reports whether the protocol will serve its
	// client in another way. The failure then appears in no metric or log, and the Gate sets Operation.Superseded.
	Superseded func(error) bool
	// With Within, Run sets MetRivals if others have changed one of the keys since the query.
	MetRivals bool
	// The Gate sets Follow as in Operation, and Result when the transaction has ended.
	Follow string
	Result coord.TransactionResult

	traceparent string // traceparent is the W3C trace context of a transaction that shares its request with others.
	scope       scope
	log         transactionLog
}

// StepError is the response of a transaction that had no effect because one of its operations failed.
type StepError struct {
	Index int
	Err   error
}

func (e *StepError) Error() string { return fmt.Sprintf("step %d: %v", e.Index, e.Err) }
func (e *StepError) Unwrap() error { return e.Err }

// contendedError carries Transaction.Follow to the Failure.
type contendedError struct {
	error
	follow string
}

func (e *contendedError) Unwrap() error { return e.error }

// Step validates a write, a delete or an increment in a transaction, and returns the function that applies it.
// The argument by is nil except for an increment. The function responds with an error, the new number, or nil.
func (c *Checker) Step(r *KeyRequest, by *Increment) (coord.UpdateFunc, error) {
	if _, err := c.write(r, time.Time{}); err != nil {
		return nil, err
	}
	if by != nil {
		return increment(*by, r.Expiry), by.check(r)
	}
	return writeIf(r, coord.TypeString), nil
}

// StartTransaction starts a transaction like StartWrite, but never blocks. Each key counts as one operation in the
// tenant's limits. The response of the transaction's function becomes o.Response. A response that is an error fails
// the operation.
func (g *Gate) StartTransaction(ctx context.Context, o *Operation, t *Transaction, w Waiter) {
	o.Method = Transact
	o.gate = g
	o.waiter = w
	o.Tenant = t.Tenant
	o.Trace = t.Trace
	o.transaction = t
	t.log = transactionLog{operation: o}
	defer panics.Handle(o.abort)

	o.Key = clip(t.firstKey(), coord.MaxKeyBytes)
	if request := o.request(); request.Method == Transact { // Another kind of request may run several at once.
		request.Key = o.Key
	}
	o.sample(ctx, t.traceparent, coord.Quorum)
	t.Trace = o.Trace

	if o.blockingCtx != nil {
		o.end(o.transact(t)) // The caller's goroutine would only wait.
		return
	}
	g.Traffic.workers.Go(func() { o.end(o.transact(t)) })
}

// transact checks the caller's rights, and runs a transaction. A panic becomes the error.
func (o *Operation) transact(t *Transaction) (err error) {
	defer panics.Catch(&err)
	t.scope = o.gate.Checker.scope(o.Caller, t.Tenant)
	if err := t.scope.permitTransaction(t); err != nil {
		return err
	}
	t.Result, err = o.gate.transact(o.context(), t, o.Began, o.Group)
	o.Response = t.Result.Response
	o.Follow = t.Follow
	return err
}

// transact validates, admits and runs a transaction. group is nil unless the transaction does a group's operations.
func (g *Gate) transact(
	ctx context.Context, t *Transaction, began time.Time, group *Group,
) (coord.TransactionResult, error) {
	keys, err := checkTransaction(t)
	if err != nil {
		return coord.TransactionResult{}, err
	}
	t.Marker = markerName(t)
	req := t.TransactionRequest
	req.IdempotencyKey = t.scope.receiptName(t)
	req.Deadline = limit.Earlier(ctx, deadline(began, g.opts.WriteTimeout, t.Timeout))

	demand := t.demand(len(keys))
	var grant *limit.Grant
	if group != nil {
		grant = group.grant // The group was admitted for the same keys and values, which must not count twice.
	} else {
		grant, err = g.admitAll(ctx, t.Tenant, demand, time.Until(req.Deadline))
		if err != nil {
			return coord.TransactionResult{}, err
		}
		defer grant.Release()
	}

	meter := grant.Part(t.Bytes, req.Deadline)
	// A transaction that is rejected or panics ends as cancelled, so that overload detection ignores its duration.
	engineErr := context.Canceled
	defer func() { meter.End(engineErr) }()
	if err := meter.AwaitSlot(); err != nil {
		return coord.TransactionResult{}, err
	}
	if len(t.Ranges) > 0 {
		_ = meter.Pace(ctx, coord.Work{}) // Even a first scan can be large. Only further work could be refused.
	}
	deletesRange := slices.ContainsFunc(t.Ranges, func(r *coord.RangeAccess) bool { return r.Deletes })
	if err := grant.AdmitValues(deletesRange); err != nil {
		return coord.TransactionResult{}, err
	}

	admitted := admittedTransaction{Transaction: t, gate: g, ctx: ctx, meter: meter, declared: demand.Operations}
	admitted.used = keyCount{declared: keys, seen: make([]bool, len(keys))}
	result, engineErr := admitted.execute(&req)

	// A failed transaction also counts for the hot keys, and its client most needs to know where to retry.
	for _, key := range t.Writes {
		g.Sample.Add(t.Tenant, key, true, began)
	}
	for _, key := range t.Reads {
		g.Sample.Add(t.Tenant, key, false, began)
	}
	t.Follow = g.follow(t, keys)

	if engineErr != nil {
		return result, admitted.failure(engineErr)
	}
	// Only a response without effects may be dropped. A script can commit without having declared a write.
	onlyReads := !t.MayWrite() && !result.Committed
	if onlyReads {
		hasMemory := meter.Account().MayKeep(admitted.readBytes)
		if !hasMemory {
			return coord.TransactionResult{}, limit.ErrNoMemory
		}
	}
	return result, responseError(result.Response, result.Duplicate)
}

// BeforeTransaction returns the client's error for a request that has failed with err before its transaction began.
func BeforeTransaction(err error, idempotencyKey string) error {
	err = &coord.WriteError{Outcome: coord.NotApplied, Err: err}
	if idempotencyKey != "" {
		return doubtCopies(err)
	}
	return err
}

// isSuperseded reports whether the transaction's client will not learn of the result err. t may be nil.
func (t *Transaction) isSuperseded(err error) bool {
	if t == nil || t.Superseded == nil || err == nil {
		return false
	}
	return classify(err).outcome(err) == coord.NotApplied && t.Superseded(err)
}

// firstKey returns the name by which logs and traces know a transaction: its first key, or its range's prefix.
// It prefers a key that may be written, because those are the ones for which transactions wait.
func (t *Transaction) firstKey() string {
	switch {
	case len(t.Writes) > 0:
		return t.Writes[0]
	case len(t.Reads) > 0:
		return t.Reads[0]
	case len(t.Ranges) > 0:
		return strings.ToValidUTF8(t.Ranges[0].CommonPrefix(), "") // The bounds may differ within a character.
	}
	return ""
}

// demand returns what a transaction with a number of distinct keys asks of the tenant's limits.
func (t *Transaction) demand(keys int) limit.Demand {
	demand := limit.Demand{Operations: max(keys+len(t.Leases)+len(t.Ranges), t.Operations, 1), Bytes: t.Bytes}
	if t.Continues {
		demand.Debt = limit.MaxRequestDebt // The bytes of the earlier attempts must not get this one rejected.
	}
	return demand
}

// checkTransaction validates a transaction, and returns its distinct keys in order.
func checkTransaction(t *Transaction) ([]string, error) {
	if err := cmp.Or(check.Tenant(t.Tenant), check.IdempotencyKey(t.IdempotencyKey, t.Stamp)); err != nil {
		return nil, err
	}
	keys := slices.Concat(t.Writes, t.Reads)
	slices.Sort(keys)
	keys = slices.Compact(keys)
	if len(keys)+len(t.Leases) > coord.MaxTransactionKeys {
		return nil, fmt.Errorf("%w: it has %d keys, want at most %d",
			coord.ErrTransactionLimit, len(keys)+len(t.Leases), coord.MaxTransactionKeys)
	}
	for _, key := range keys {
		if err := check.Key(key, t.Raw); err != nil {
			return nil, err
		}
	}
	return keys, nil
}

// admittedTransaction applies the value size limit and the tenant's quota to the changes that a transaction computes.
// A transaction that needs no more space always passes.
// Undeclared keys that the function uses count in the tenant's rate too.
type admittedTransaction struct {
	*Transaction
	gate     *Gate
	ctx      context.Context
	meter    *limit.Meter
	deadline time.Time
	declared int // declared is the number of operations for which the transaction was admitted.
	hasQuota bool

	// The engine may run the function several times. These fields cover all runs.
	ran        bool // ran is set once the function has run, which shows that the transaction had no receipt.
	quota      payment
	undeclared int // undeclared is the number of further keys for which the transaction has paid.

	// These fields describe the latest run.
	used      keyCount
	readBytes int // readBytes is the total size of the values and ranges that the function has read.
}

// keyCount counts the distinct keys that a run of a transaction's function uses.
type keyCount struct {
	declared   []string // declared is sorted.
	seen       []bool   // seen has an element for each declared key.
	undeclared map[string]struct{}
	distinct   int
}

func (c *keyCount) reset() {
	clear(c.seen)
	c.undeclared = nil
	c.distinct = 0
}

func (c *keyCount) add(key string) {
	var seen bool
	if i, declared := slices.BinarySearch(c.declared, key); declared {
		seen = c.seen[i]
		c.seen[i] = true
	} else {
		if c.undeclared == nil {
			c.undeclared = map[string]struct{}{}
		}
		_, seen = c.undeclared[key]
		c.undeclared[key] = struct{}{}
	}
	if !seen {
		c.distinct++
	}
}

// execute has the engine run an admitted transaction, within the tenant's quota and its shares of memory and CPU.
func (m *admittedTransaction) execute(req *coord.TransactionRequest) (coord.TransactionResult, error) {
	m.deadline = req.Deadline
	req.Run = m.runWithinBudget
	req.Applied = m.log.begin()

	m.hasQuota = m.meter.HasQuota()
	if m.hasQuota {
		// The lock of an absent key may leave a tombstone. Without room for those, only changed keys are locked.
		reserved := m.reserveLocks()
		req.LockLate = req.LockLate || !reserved
		req.HeadSuffices = nil // The quota counts the index entries of the old values.
	}
	if m.Bytes > coord.MaxChangedBytes {
		req.LockLate = true // The changes are probably too large, and the function shows that without any lock.
	}
	return m.gate.engine().Transactions.Transact(m.ctx, m.meter, *req)
}

// failure returns the client's error for a transaction that the engine has failed with err.
func (m *admittedTransaction) failure(err error) error {
	// Until the function has run, another copy of the request may have committed and left a receipt.
	mayHaveReceipt := m.Encode != nil && !m.ran
	if mayHaveReceipt {
		return doubtCopies(err)
	}
	return err
}

// run runs the client's function, and checks what that function reads and changes against the caller's grants and the
// tenant's limits.
func (m *admittedTransaction) run(view coord.ReadView) (map[string]coord.Mutation, any, error) {
	m.used.reset()
	m.readBytes = 0
	m.ran = true

	// The function may use undeclared keys, which were not checked with the request. Get cannot fail, so it shows
	// nothing from the first invalid or forbidden key on, and the transaction fails afterwards.
	var keyErr error
	unchecked := view
	checked := func(read func(string) (coord.State, bool), key string) (coord.State, bool) {
		keyErr = cmp.Or(keyErr, check.Key(key, m.Raw), m.scope.permit(ofKeys, key, false))
		if keyErr != nil {
			return coord.State{}, false
		}
		m.used.add(key)
		return read(key)
	}
	view.Get = func(key string) (coord.State, bool) {
		found, ok := checked(unchecked.Get, key)
		m.readBytes += len(found.Value)
		return found, ok
	}
	view.Head = func(key string) (coord.State, bool) { return checked(unchecked.Head, key) }
	if len(m.Ranges) > 0 {
		view.Scan = m.countScans(view.Scan)
	}

	changes, response, err := m.Run(view)
	if keyErr != nil {
		return nil, nil, keyErr
	}

	// A changed key needs a grant for writing, and its new value is known only now.
	for key, change := range changes {
		if err := m.scope.permit(ofKeys, key, true); err != nil {
			return nil, nil, err
		}
		before, _ := view.Head(key)
		if keyErr != nil {
			return nil, nil, keyErr
		}
		m.gate.Checker.observe(m.Tenant, key, &before, &change)
		if m.gate.Checker.growsTooLarge(&before, &change) {
			return nil, nil, check.Value(change.Value, m.gate.opts.MaxValue)
		}
	}

	// Undeclared keys count in the tenant's rate even if the function has failed, or a script could read for free.
	err = cmp.Or(err, m.spendUndeclared())
	if err == nil && m.hasQuota {
		changes, err = m.chargeQuota(unchecked.Get, changes, response)
	}
	m.log.noteRun(changes)
	return changes, response, err
}

// scanFunc is the type of coord.ReadView.Scan.
type scanFunc = func(*coord.RangeAccess) iter.Seq[*coord.Entry]

// countScans returns a scan that adds what it yields to readBytes.
func (m *admittedTransaction) countScans(scan scanFunc) scanFunc {
	return func(r *coord.RangeAccess) iter.Seq[*coord.Entry] {
		return func(yield func(*coord.Entry) bool) {
			for e := range scan(r) {
				m.readBytes += len(e.Key) + len(e.Value)
				if !yield(e) {
					return
				}
			}
		}
	}
}

// spendUndeclared pays for the keys of the latest run that the admission has not known.
func (m *admittedTransaction) spendUndeclared() error {
	undeclared := m.used.distinct - m.declared
	if undeclared <= m.undeclared {
		return nil
	}
	if err := m.meter.Pace(m.ctx, coord.Operations(undeclared)); err != nil {
		return err
	}
	m.meter.Spend(coord.Operations(undeclared - m.undeclared))
	m.undeclared = undeclared
	return nil
}
