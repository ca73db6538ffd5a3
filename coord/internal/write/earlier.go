package write

import (
	"context"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/idempotency"
	"github.com/pairdb/coordinator/coord/panics"
)

// Before coord.ClusterVersion9, a store has decided the requests. For one TTL after the upgrade, a write therefore also
// looks there for its record, which counts while that store responds.
//
// Since coord.ClusterVersion8, the nodes have a copy of each such record, so the write waits no longer than for an
// entry. It still looks, because a copy is never completed: only the store can answer a conditional write that has left
// its key's history.

// proceedAfterEarlier continues a call that has no entry.
func (c *call) proceedAfterEarlier() {
	t := c.x.topology()
	switch stores := &t.Idempotency; {
	case c.stamp != 0 || !t.NodesDecide() || stores.Previous.ID == "":
		c.proceed()
	case stores.Uncopied || c.level == coord.One:
		c.background(func() { c.awaitEarlier(stores.Previous.ID == coord.FormerStore) })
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

// awaitEarlier looks for a record that the nodes may lack. It leaves half of the remaining time to the write.
func (c *call) awaitEarlier(inPostgres bool) {
	ctx, cancel := context.WithTimeout(c.ctx, time.Until(c.deadline)/2)
	defer cancel()

	var record coord.IdempotencyRecord
	if store := c.x.Responses; store != nil {
		// The store is opened only at the upgrade, which is also when the retries of waiting clients arrive.
		if err := store.AwaitOpening(ctx); err != nil {
			c.refuse(err)
			return
		}
		if !store.Down() {
			record, _ = store.Get(ctx, c.earlierName()) // The Cache reports a store that stays down.
		}
	}

	if inPostgres && c.x.Former != nil && !isDecision(&record) {
		var err error
		record, err = c.x.Former.Reserve(ctx, c.identity(), coord.Fingerprint{}, coord.AttemptID{}, 0)
		c.x.Cluster.Report(c.ctx, "read an earlier idempotency record", err)
	}
	c.foundEarlier(record)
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
	return record.State >= coord.RecordAssigned && !strings.HasPrefix(record.Version.Writer.ID, "(")
}
