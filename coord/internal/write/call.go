package write

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/panics"
)

// call is one attempt of a write that takes several steps. Each step starts the next one, or responds.
type call struct {
	request
	x        *Writer
	ctx      context.Context
	meter    coord.Meter
	deadline time.Time

	// A put or delete has the first two fields, and an update the others.
	put      *coord.WriteRequest
	waiter   coord.Waiter
	update   *coord.UpdateRequest
	callback func(coord.UpdateResult, error)

	entryName string // entryName is empty unless the request uses the store of responses.
	responded atomic.Bool
}

// take starts the write on a way, and returns at once.
func (c *call) take(chosen way) {
	switch chosen {
	case undecided:
		c.getPermit()
	case namedVersion:
		c.x.startPut(c.ctx, c.meter, *c.put, c.waiter)
	case transaction:
		c.background(func() { c.finish(c.x.run(c.ctx, c.write())) })
	case asFirstAttempt:
		c.background(c.followFirstAttempt)
	case storeOnly:
		c.background(c.writeWithoutRecord)
	case transactionInRecord:
		c.background(c.transactInRecord)
	default:
		c.startPlain()
	}
}

// proceed takes the way that follows from what the call knows by now.
func (c *call) proceed() { c.take(c.x.choose(&c.request)) }

// background runs a step that blocks.
func (c *call) background(step func()) {
	c.x.workers.Go(func() {
		defer panics.Handle(c.abort)
		step()
	})
}

// abort ends the call after a panic, which may be that of the waiter.
func (c *call) abort(fault error) {
	if c.responded.Load() {
		c.x.Cluster.ReportPanic(fault)
		return
	}
	defer panics.Handle(c.x.Cluster.ReportPanic)
	c.respond(coord.UpdateResult{}, coord.Failed(coord.InDoubt, fault))
}

// getPermit continues the call under a cluster.Permit.
func (c *call) getPermit() {
	level := coord.Quorum
	if c.level == coord.One && c.stamp == 0 && !c.x.Unique.Covers(c.tenant, c.key) {
		level = coord.One // A coordinator that is cut off may serve this write.
	}
	if permit, ok := c.x.Cluster.Tenants.Permit(c.ctx, c.tenant, level); ok {
		c.begin(&permit)
		return
	}

	c.background(func() {
		permit, err := c.x.Cluster.Tenants.AwaitPermit(c.ctx, c.tenant, level, c.deadline)
		if err != nil {
			c.refuse(err)
			return
		}
		c.begin(&permit)
	})
}

// begin looks for a finished response, and then lets the storage nodes decide.
func (c *call) begin(permit *cluster.Permit) {
	c.permitted = permit.Tenant
	if c.x.usesStore(&c.request) {
		c.askStore()
		return
	}
	c.proceedAfterEarlier()
}

func (c *call) startPlain() {
	if c.blind {
		c.x.Keys.StartWrite(c.ctx, c.meter, *c.put, c)
		return
	}
	c.x.Transactions.StartUpdate(c.ctx, c.meter, *c.update, c.finish)
}

// write returns the request in the form for a transaction.
func (c *call) write() *Write {
	var w *Write
	if c.blind {
		w = asUpdate(c.meter, c.put)
	} else {
		w = &Write{UpdateRequest: *c.update, Meter: c.meter}
	}
	w.Covered = c.x.Unique.Covers(c.tenant, c.key)
	w.Stamped = c.idempotencyKey != "" && c.x.namesVersion(&c.request)
	return w
}

// identity names the request's record.
func (c *call) identity() coord.IdempotentRequest {
	return coord.IdempotentRequest{
		Tenant: c.permitted.Keyspace, Key: c.key, IdempotencyKey: c.idempotencyKey, Stamp: c.stamp,
	}
}

// Written implements coord.Waiter for a plain put or delete.
func (c *call) Written(result coord.WriteResult, err error) {
	if c.needsEntry(result.Duplicate, err) {
		c.x.Responses.Keep(c.entryName, c.entryOfPut(&result))
	}
	c.respond(updateResult(&result), err)
}

// Found implements coord.Waiter, and is never called.
func (*call) Found(coord.ReadResult, error) {}

// finish receives the result of a transaction or an update.
func (c *call) finish(result coord.UpdateResult, err error) {
	if errors.Is(err, coord.ErrOutcomeUnknown) && c.mayHaveEarlier() {
		c.background(func() { c.explainUnknown(err) })
		return
	}
	if c.needsEntry(result.Duplicate, err) {
		c.keepResult(&result)
	}
	c.respond(result, err)
}

// refuse ends a call that has written nothing.
func (c *call) refuse(err error) {
	c.respond(coord.UpdateResult{}, coord.Failed(coord.NotApplied, err))
}

func (c *call) respond(result coord.UpdateResult, err error) {
	isRepeated := c.responded.Swap(true)
	if isRepeated {
		return
	}

	failure, _ := errors.AsType[*coord.WriteError](err)
	if c.recordDecides && errors.Is(err, coord.ErrBecameUnique) && failure.Outcome == coord.InDoubt {
		// The record has a version that may no longer be sent, so every further retry would fail likewise.
		err = coord.Failed(coord.InDoubt, errUnfinishedAttempt)
	}

	if c.blind {
		c.waiter.Written(writeResult(&result), err)
	} else {
		c.callback(result, err)
	}
}
