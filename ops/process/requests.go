package process

import (
	"errors"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/internal/console"
	"github.com/pairdb/coordinator/ops/internal/telemetry/logging"
	"github.com/pairdb/coordinator/ops/internal/telemetry/metrics"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/writelog"
)

// requestLog records finished client requests. Every request is counted in the metrics. Slow and failed requests
// also go to the log and the console.
type requestLog struct {
	metrics *metrics.Set
	recent  *console.Requests
	log     *logging.Requests
}

func (l *requestLog) observe(c *entry.Call) {
	code := c.Code
	operation := c.Method.Operation
	l.metrics.Request(c.Method.Name, code, c.Took)
	if operation == entry.OperationAdmin {
		operation = c.Method.Name
	} else if !c.Method.PerOperation() { // Such a request has no tenant. Its operations count for theirs.
		l.metrics.TenantRequest(c.Tenant, operation != entry.OperationRead, code, c.Took)
	}
	// A rejection during a shutdown is no fault, because the client retries at another coordinator.
	fault := isFault(c.Code) && !errors.Is(c.Err, coord.ErrShuttingDown)
	if fault || c.Took >= console.SlowRequest {
		l.recent.Add(console.Request{
			At: time.Now(), Operation: c.Method.Operation, Tenant: c.Tenant, Key: c.Key,
			Code: c.Code.String(), Took: c.Took, Err: c.Err,
		})
	}
	if l.log.Due(fault, c.Took) {
		l.log.Log(logging.Request{
			Tenant: c.Tenant, Key: c.Key, Operation: operation, Code: c.Code.String(),
			Fault: fault, Took: c.Took, Err: c.Err, ID: c.RequestID,
		})
	}
}

// isFault reports whether a code blames the service rather than the request.
func isFault(c entry.Code) bool {
	switch c {
	case entry.Unavailable, entry.Internal, entry.Unknown, entry.DeadlineExceeded,
		entry.ResourceExhausted, entry.DataLoss:
		return true
	}
	return false
}

// audit records an administrator's operation in the audit file. The entry goes to the process's log if there is no
// audit file, or if the write fails.
func (c *coordinator) audit(a *entry.Admin) {
	e := logging.AuditEntry{
		Time: time.Now().UTC(), Issuer: a.Issuer, Subject: a.Subject, KeyID: a.KeyID, Peer: a.Peer,
		Operation: a.Method.Name, Target: a.Target, Outcome: a.Outcome(), RequestID: a.RequestID(),
		Dropped: a.Dropped,
	}
	if file := c.guard.Audit; file != nil {
		err := file.Write(e)
		if err == nil {
			return
		}
		c.log.Error("audit file cannot be written; the entry follows", "error", err)
	}

	fields := []any{
		"subject", e.Subject, "key_id", e.KeyID, "peer", e.Peer,
		"operation", e.Operation, "target", e.Target, "outcome", e.Outcome, "request_id", e.RequestID,
	}
	if e.Issuer != "" {
		fields = append(fields, "issuer", e.Issuer)
	}
	if e.Dropped > 0 {
		fields = append(fields, "dropped", e.Dropped)
	}
	logging.Unfiltered(c.log).Info("audit", fields...) // A log level of warn must not switch the audit log off.
}

// lastLinesTimeout limits how long a shutdown waits for a stalled audit log.
const lastLinesTimeout = 5 * time.Second

// startWriteLog starts the queue for the writes of tenants. It must precede the engine, so that it closes later: the
// engine reports the keys of a transaction after the response.
func (c *coordinator) startWriteLog() {
	c.writes = writelog.New(c.writeAuditLines)
	c.onCloseWithin(lastLinesTimeout, "log of writes", c.writes.Close)
	c.metrics.Counter("coordinator_audit_dropped_lines_total",
		"Writes and refusals that the audit log lacks, because its queue was full or its file failed.",
		c.writes.Dropped)
}

// writeAuditLines writes to the audit file, or to the process's log if there is no such file.
func (c *coordinator) writeAuditLines(lines []byte) error {
	if c.guard.Audit == nil {
		return c.logOutput.WriteAudit(lines)
	}
	err := c.guard.Audit.WriteLines(lines)
	if err != nil {
		c.log.Error("audit file cannot be written; lines about writes are dropped", "error", err)
	}
	return err
}
