package entry

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/panics"
	"github.com/pairdb/coordinator/rpc/entry/check"
	"github.com/pairdb/coordinator/rpc/limit"
)

// Transaction is a client's transaction before validation. Gate.StartTransaction sets the deadline.
type Transaction struct {
	coord.TransactionRequest
	Bytes int  // Bytes is the size of all data that the client sent, as charged to the tenant's limits.
	Raw   bool // Raw permits the keys of any Redis database, not only of database 0.
	Cost  int  // Cost estimates the CPU work of Run in bytes handled, without the keys' values.
	// A Timeout above 0 can shorten the timeout in Options.
	Timeout time.Duration
	// Traceparent is the W3C trace context of a transaction that shares its request with others.
	Traceparent string
	// Budget limits the work of each call of Run. The Gate fills in Budget, and Run must pass &Budget to coord.NewDraft.
	Budget coord.Budget
	// Continues marks a further attempt of a request that was already admitted, such as a script. The bytes that the
	// earlier attempts have used must not make the rate limit reject this attempt.
	Continues bool
	// The Gate sets Follow as in Operation, and Result when the transaction has ended.
	Follow string
	Result coord.TransactionResult

	scope scope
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

// StartTransaction starts a transaction like StartWrite. Each key counts as one operation in the tenant's limits.
// The response of the transaction's function becomes o.Response. A response that is an error fails the operation.
func (g *Gate) StartTransaction(ctx context.Context, o *Operation, t *Transaction, w Waiter) {
	o.Method, o.gate, o.waiter, o.Tenant, o.Trace = Transact, g, w, t.Tenant, t.Trace
	defer panics.Handle(o.abort)
	o.sample(ctx, t.Traceparent, coord.Quorum)
	t.Trace = o.Trace
	run := func() (err error) {
		t.scope = g.Checker.scope(o.Caller, t.Tenant)
		if err := t.scope.permitTransaction(t); err != nil {
			return err
		}
		t.Result, err = g.transact(o.context(), t, o.Began, o.Group)
		o.Response, o.Follow = t.Result.Response, t.Follow
		return err
	}
	go func() { o.end(panics.Guard(run)()) }()
}

// transact runs a transaction. A group that is not nil has already been admitted for the same keys and values.
func (g *Gate) transact(
	ctx context.Context, t *Transaction, began time.Time, group *Group,
) (coord.TransactionResult, error) {
	keys, err := checkTransaction(t)
	if err != nil {
		return coord.TransactionResult{}, err
	}
	req := t.TransactionRequest
	req.IdempotencyKey = t.scope.receiptName(t)
	req.Deadline = limit.Earlier(ctx, deadline(began, g.opts.WriteTimeout, t.Timeout))
	demand := limit.Demand{Operations: max(len(keys)+len(t.Leases)+len(t.Ranges), 1), Bytes: t.Bytes}
	if t.Continues {
		demand.Debt = limit.MaxRequestDebt
	}
	var grant *limit.Grant
	if group != nil {
		grant = group.grant
	} else if grant, err = g.admitAll(ctx, t.Tenant, demand, time.Until(req.Deadline)); err != nil {
		return coord.TransactionResult{}, err
	} else {
		defer grant.Release()
	}
	pass, meter := grant.Enter(req.Deadline), meter{gate: g, Transaction: t, grant: grant}
	failure := context.Canceled // Overload detection ignores the duration of a transaction that is rejected or panics.
	// Only the first read of each key has been charged to the tenant's limit of bytes per second, so charge the repeats.
	defer func() { g.limiter.Leave(pass, t.Budget.Reread, failure) }()
	if err := g.limiter.AwaitSlot(&pass, t.Bytes+demand.Debt); err != nil {
		return coord.TransactionResult{}, err
	}
	meter.declared = demand.Operations
	req.Run, req.Scanned, req.Prepaid = meter.run, meter.scanned, t.Bytes
	memory := limit.Reservation{Account: g.limiter.AccountOf(pass)}
	defer memory.Release()
	req.Run = t.budgeted(ctx, &req, &memory)
	if meter.hasQuota = g.limiter.HasQuota(&pass, t.Tenant); meter.hasQuota {
		req.LockLate = !meter.reserveLocks()
	}
	if t.Bytes > coord.MaxChangedBytes {
		req.LockLate = true // The changes are probably too large, and the function shows that without any lock.
	}
	result, err := g.engine().Transactions.Transact(ctx, req)
	memory.Release()
	failure = err
	for i, key := range slices.Concat(t.Writes, t.Reads) {
		g.Sample.Add(t.Tenant, key, i < len(t.Writes), began)
	}
	t.Follow = g.engine().Follow(t.Tenant, keys...)
	// Only a response without effects may be dropped. A script can commit without having declared a write.
	onlyReads := !t.MayWrite() && !result.Committed
	if err == nil && onlyReads && !g.limiter.AccountOf(pass).MayKeep(meter.found+meter.scannedBytes) {
		return coord.TransactionResult{}, limit.ErrNoMemory
	}
	if err == nil {
		err = responseError(result.Response, result.Duplicate)
	} else if t.Encode != nil && !meter.ran {
		err = doubtCopies(err)
	}
	return result, err
}

// checkTransaction validates a transaction, and returns its distinct keys.
func checkTransaction(t *Transaction) ([]string, error) {
	if err := cmp.Or(check.Tenant(t.Tenant), check.IdempotencyKey(t.IdempotencyKey, t.Stamp)); err != nil {
		return nil, err
	}
	keys := slices.Concat(t.Writes, t.Reads)
	slices.Sort(keys)
	if keys = slices.Compact(keys); len(keys)+len(t.Leases) > coord.MaxTransactionKeys {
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

// meter applies the value size limit and the tenant's quota to the changes that a transaction computes. A transaction
// that needs no more space always passes. Undeclared keys that the function uses count in the tenant's rate too.
type meter struct {
	*Transaction
	gate     *Gate
	grant    *limit.Grant
	found    int  // found is the total size of the values that the function has read.
	ran      bool // ran is set once the function has run, which shows that the transaction had no receipt.
	hasQuota bool
	quota    payment

	declared     int // declared is the number of operations for which the transaction was admitted.
	scannedBytes int
}

// scanned implements coord.TransactionRequest.Scanned. The engine charges for each scan, so scanned only refuses ranges
// that the tenant's rate cannot pay for in time.
func (m *meter) scanned(names, bytes int) error {
	m.scannedBytes = bytes
	if names < limit.NamesPerOperation {
		return nil
	}
	return m.grant.Check(m.Tenant, m.declared+names/limit.NamesPerOperation)
}

func (m *meter) run(view coord.ReadView) (map[string]coord.Mutation, any, error) {
	get := view.Get
	m.found, m.ran = 0, true
	keys := map[string]struct{}{}
	var invalid error // The transaction's function may use further keys, which were not validated with the request.
	checked := func(key string) (coord.State, bool) {
		invalid = cmp.Or(invalid, check.Key(key, m.Raw), m.scope.permit(ofKeys, key, false))
		if invalid != nil {
			return coord.State{}, false
		}
		keys[key] = struct{}{}
		return get(key)
	}
	view.Get = func(key string) (coord.State, bool) {
		found, ok := checked(key)
		m.found += len(found.Value)
		return found, ok
	}
	changes, response, err := m.Run(view)
	for key, change := range changes {
		invalid = cmp.Or(invalid, m.scope.permit(ofKeys, key, true))
		before, _ := checked(key)
		if invalid != nil {
			break
		}
		m.gate.Checker.observe(m.Tenant, key, &before, &change)
		if len(change.Value) > max(m.gate.opts.MaxValue, len(before.Value)) {
			return nil, nil, check.Value(change.Value, m.gate.opts.MaxValue)
		}
	}
	if invalid != nil {
		return nil, nil, invalid
	}
	err = cmp.Or(err, m.grant.Extend(m.Tenant, len(keys)))
	if err == nil && m.hasQuota {
		changes, err = m.chargeQuota(get, changes, response)
	}
	return changes, response, err
}
