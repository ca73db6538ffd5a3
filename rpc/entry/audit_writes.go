package entry

import (
	"errors"
	"slices"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/keyname"
	"github.com/pairdb/coordinator/rpc/entry/writelog"
)

// This file decides which lines the requests of a tenant with coord.Tenant.Audit add to Options.Writes. Every write of
// every protocol is an Operation, which logs itself. A request that fails before it has one is logged by the Gate.

// logsWrites reports whether the writes and refusals of a caller in a tenant are logged.
func (g *Gate) logsWrites(tenant string, caller *Caller) bool {
	e := g.engine()
	if g.opts.Writes == nil || e == nil || e.Records == nil {
		return false
	}
	stranger := caller == nil && g.NeedsTokens() // Strangers must not be able to fill the disk.
	return !stranger && e.Records.Audited(tenant)
}

// newLine returns a line about the request c, or about one of its operations.
func newLine(c *Call, m *Method, tenant string) writelog.Line {
	line := writelog.Line{Operation: m.Name, Tenant: tenant, Outcome: writelog.OK}
	if c.Source != nil {
		line.Peer = c.Source.Peer()
	}
	if c.Caller != nil {
		line.Subject = c.Caller.principal.Subject
		line.KeyID = c.Caller.principal.KeyID
		line.Issuer = c.Caller.principal.Issuer
	}
	return line
}

// failedOutcome returns in_doubt, or else the reason of an error. The error's text may contain a value.
func failedOutcome(err error) string {
	class := classify(err)
	if class.outcome(err) == coord.InDoubt {
		return coord.InDoubt.String()
	}
	return class.reason
}

// writesKeys reports whether m changes the keys that a request names. Leases are not keys.
func (m *Method) writesKeys() bool {
	return m == WriteKey || m == DeleteKey || m == IncrementKey || m == Transact || m == BatchWrite || m == ChangeWhere
}

// logFailure logs a failed write that no operation has logged, and any other request that the grants forbid.
func (g *Gate) logFailure(c *Call) {
	if c.Err == nil || c.writeLogged {
		return
	}
	hasOwnEntry := c.Method.permittedByRole() || c.Method == FlushKeys
	forbidden := c.Code == PermissionDenied && !hasOwnEntry
	if (forbidden || c.Method.writesKeys()) && g.logsWrites(c.Tenant, c.Caller) {
		line := newLine(c, c.Method, c.Tenant)
		line.Key = c.Key
		line.Outcome = failedOutcome(c.Err)
		g.opts.Writes.Add(&line)
	}
}

// heartbeatAfterBackup writes a heartbeat to the log at the end of a backup, so that a copy from right afterwards is
// known to reach that far.
func (g *Gate) heartbeatAfterBackup(c *Call) {
	if g.opts.Writes != nil && c.Err == nil && c.Method.Name == "EndBackup" {
		g.opts.Writes.Heartbeat()
	}
}

// request returns the Call that is reported for the operation, and that knows the sender.
func (o *Operation) request() *Call {
	if o.blockingCtx != nil {
		return CallOf(o.blockingCtx)
	}
	return &o.Call
}

// logWrite logs an operation that has ended with err, unless it is a read.
func (o *Operation) logWrite(err error) {
	g := o.gate
	if !o.Method.writesKeys() || o.internal || !g.logsWrites(o.Tenant, o.Caller) {
		return
	}
	request := o.request()
	if request.Method.writesKeys() { // The deletions of a flush run concurrently, and must not change their request.
		request.writeLogged = true
	}

	line := newLine(request, o.Method, o.Tenant)
	switch {
	case o.transaction != nil:
		g.logTransaction(o.transaction, &line, err)
		return
	case err != nil:
		line.Outcome = failedOutcome(err)
	case o.unchanged:
		line.Outcome = writelog.Unchanged // The key's version is another request's, which an undo must not select.
	case o.Write.Change != coord.NoChange():
		line.Version = o.Write.Change
	}
	line.Key = o.Key
	line.Duplicate = o.Write.Duplicate
	g.opts.Writes.Add(&line)
}

// transactionLog is what the log needs to know of a transaction.
type transactionLog struct {
	operation *Operation
	enabled   bool     // enabled is set if the engine reports the changed keys.
	changed   []string // changed has the keys that the latest run of the function has changed, if enabled is set.
	number    uint64   // number is writelog.Line.Transaction, if enabled is set.
}

// begin returns coord.TransactionRequest.Applied for an admitted transaction, or nil if its changes are not logged.
func (l *transactionLog) begin() func(string, coord.ChangeID, coord.Clock) {
	o := l.operation
	l.enabled = o.gate.logsWrites(o.Tenant, o.Caller)
	if !l.enabled {
		return nil
	}

	// The function outlives the operation, which may serve another request by then.
	log := o.gate.opts.Writes
	l.number = log.NewTransaction()
	common := newLine(o.request(), Transact, clip(o.Tenant, coord.MaxTenantBytes))
	common.Transaction = l.number
	return func(key string, version coord.ChangeID, _ coord.Clock) {
		line := common
		line.Key = key
		line.Version = version
		log.Add(&line)
	}
}

// noteRun remembers which keys a run of the transaction's function has changed.
func (l *transactionLog) noteRun(changes map[string]coord.Mutation) {
	if !l.enabled {
		return
	}
	l.changed = l.changed[:0]
	for key, change := range changes {
		if change.Kind != coord.MutationNone {
			l.changed = append(l.changed, key)
		}
	}
}

// logTransaction logs a transaction that has failed, or has changed nothing. See transactionLog.begin for the others.
func (g *Gate) logTransaction(t *Transaction, line *writelog.Line, err error) {
	line.Transaction = t.log.number
	if !t.log.enabled { // The transaction was not admitted, or the log was turned on while it ran.
		line.Transaction = g.opts.Writes.NewTransaction()
	}

	line.Duplicate = t.Result.Duplicate
	if err == nil {
		noEffect := !t.Result.Committed || (t.log.enabled && len(t.log.changed) == 0)
		if noEffect && t.MayWrite() {
			line.Outcome = writelog.Unchanged
			g.opts.Writes.Add(line)
		}
		return
	}

	line.Outcome = failedOutcome(err)
	keys := t.log.changed
	if len(keys) == 0 {
		// The request may have been refused for the number or the size of its keys.
		keys = t.Writes[:min(len(t.Writes), coord.MaxTransactionKeys)]
	}
	for _, key := range slices.Compact(slices.Sorted(slices.Values(keys))) {
		line.Key = key[:min(len(key), keyname.MaxBytes)]
		g.opts.Writes.Add(line)
	}
	if len(keys) == 0 && (t.MayWrite() || errors.Is(err, errForbidden)) {
		g.opts.Writes.Add(line)
	}
}
