package write

import (
	"context"
	"fmt"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/idempotency"
	"github.com/pairdb/coordinator/coord/panics"
)

// Before coord.ClusterVersion9, a store has decided the requests. For one TTL after the upgrade, a write therefore also
// looks there for its record.
//
// If the nodes may lack that record, the write fails while the store does, as it did before the upgrade. Otherwise it
// waits no longer than for an entry. It still looks, because the copy on the nodes is never completed: only the store
// can answer a conditional write that has left its key's history.

// proceedAfterEarlier continues a call that has no entry.
func (c *call) proceedAfterEarlier() {
	t := c.x.topology()
	switch stores := &t.Idempotency; {
	case c.stamp != 0 || !t.NodesDecide() || stores.Previous.ID == "":
		c.proceed()
	case stores.Uncopied || c.level == coord.One:
		c.background(func() { c.await(c.findEarlier, c.foundEarlier) })
	case c.x.Responses == nil:
		c.proceed()
	default:
		c.x.Responses.Find(c.earlierName(), c.foundEarlier)
	}
}

func (c *call) earlierName() string {
	name := idempotency.Hash(new(c.identity()))
	return string(name[:])
}

// findEarlier returns the request's record in the configured store or in Postgres, or the zero record.
func (c *call) findEarlier(ctx context.Context) (record coord.IdempotencyRecord, err error) {
	if c.x.Responses != nil {
		record, err = c.x.Responses.Get(ctx, c.earlierName())
	}
	inPostgres := c.x.Former != nil && c.x.topology().Idempotency.Previous.ID == coord.FormerStore
	if inPostgres && err == nil && !isDecision(&record) {
		record, err = c.x.Former.Reserve(ctx, c.identity(), coord.Fingerprint{}, coord.AttemptID{}, 0)
	}
	if err != nil {
		return record, fmt.Errorf("%w; only this store has some records from before the upgrade, so bring it back, "+
			"or give them up with: coordinator idempotency switch -discard-records", err)
	}
	return record, nil
}

// foundEarlier continues the call with the record that the request has left in a store, or with the zero record.
func (c *call) foundEarlier(record coord.IdempotencyRecord) {
	defer panics.Handle(c.abort)
	switch {
	case !isDecision(&record):
		c.proceed()
	case c.isAnsweredBy(&record):
		c.respond(c.answer(&record))
	default:
		c.background(func() { c.adopt(record) })
	}
}

// isDecision is false for a reservation, and for a seal, which only refers to another place.
func isDecision(record *coord.IdempotencyRecord) bool {
	writer := record.Version.Writer.ID
	return record.State >= coord.RecordAssigned && writer != sealWriter && writer != coord.MovedSeal
}
