package write

import (
	"context"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/idempotency"
	"github.com/pairdb/coordinator/coord/internal/protocol"
)

// A conditional write commits its finished record in one transaction with its change. The record has the same name and
// format as that of a plain write. So the two kinds refuse each other's idempotency key, and a transaction that finds
// the unfinished record of a plain attempt leaves the request to that record.

// transactInRecord runs an update as a transaction whose receipt is the request's record.
func (c *call) transactInRecord() {
	w := c.write()
	w.record = c.x.Records.Place(c.permitted, c.identity())
	result, err := c.x.run(c.ctx, w)
	found, isRetry := result.Response.(coord.IdempotencyRecord)
	if !isRetry {
		c.finish(result, err)
		return
	}

	if found.State != coord.RecordDone {
		c.update.Trace = nil // A trace has one operation.
		c.startPlain()
		return
	}
	result, err = c.answer(&found)
	if err == nil && found.Level < c.level {
		result, err = c.x.reachAll(c.ctx, w, result)
	}
	c.respond(result, err)
}

// keepInRecord makes the request's record the receipt of its transaction. A retry's response is then that record.
func (x *Writer) keepInRecord(w *Write, req *coord.TransactionRequest, tenant *coord.Tenant) {
	req.Record = w.record
	req.Decode = func(stored []byte) (any, error) { return idempotency.Decode(stored) }
	req.Encode = func(response any) []byte {
		o := response.(*outcome)
		record := idempotency.Finished(w.Fingerprint, new(resultOf(o, tenant)), w.Encode(o.response), o.time)
		return idempotency.Encode(&record)
	}

	run := req.Run
	req.Run = func(view coord.ReadView) (map[string]coord.Mutation, any, error) {
		// The way was chosen before the transaction had its cluster.Permit, and so perhaps by outdated definitions.
		if x.Unique.Covers(w.Tenant, w.Key) || x.changeAge(w.Tenant, w.Key, 0) == coord.ChangeRecent {
			return nil, nil, coord.ErrBecameUnique
		}
		return run(view)
	}
}

// isAnsweredBy reports whether a record gives the response without the storage nodes.
func (c *call) isAnsweredBy(record *coord.IdempotencyRecord) bool {
	return record.State == coord.RecordDone && (record.Level >= c.level || !c.recognizes(record.Fingerprint))
}

func (c *call) recognizes(stored coord.Fingerprint) bool {
	return stored == c.fingerprint() || (!c.blind && c.update.Recognizes != nil && c.update.Recognizes(stored))
}

// answer returns the response to a request that has found a finished record. Every error is a *coord.WriteError.
func (c *call) answer(record *coord.IdempotencyRecord) (result coord.UpdateResult, err error) {
	switch {
	case c.permitted.Undone.Covers(time.Unix(0, record.Version.Timestamp), c.x.Cluster.Clock.Wall()):
		err = coord.ErrUndone // The response would acknowledge a write that is gone.
	case !c.recognizes(record.Fingerprint):
		err = coord.ErrIdempotencyConflict
	case c.blind:
		result = coord.UpdateResult{Change: record.Version.Change(), Clock: record.Version.Clock}
	default:
		result, err = idempotency.Result(record, c.update.Decode)
	}
	if err != nil {
		return coord.UpdateResult{}, coord.Failed(coord.NotApplied, err)
	}

	result.Duplicate = true
	result.Level = c.level
	if c.x.Unique.Covers(c.tenant, c.key) {
		result.Level = coord.Quorum
	}
	result.Replicas = protocol.Needed(result.Level, c.permitted.ReplicationFactor)
	return result, nil
}

// adopt gives the storage nodes a record that only a store has, and then lets them decide.
func (c *call) adopt(record coord.IdempotencyRecord) {
	ctx, cancel := context.WithDeadline(c.ctx, c.deadline)
	defer cancel()
	held, err := c.x.Records.Copy(ctx, c.identity(), record)
	if err != nil {
		c.refuse(err)
		return
	}
	c.recordDecides = held.Version.Writer.ID != sealWriter
	c.proceed()
}
