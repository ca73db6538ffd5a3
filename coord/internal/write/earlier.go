package write

import (
	"context"
	"encoding/hex"
	"fmt"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/idempotency"
	"github.com/pairdb/coordinator/coord/internal/storename"
)

// Before coord.ClusterVersion9, a store has decided the requests. For one TTL after the upgrade, a write therefore may
// need its record in that store, and then fails while the store does, as it did before the upgrade:
//
//   - It asks first if the nodes may lack a copy of the record.
//   - Otherwise the nodes decide, because only they know whether they have gone back to snapshots. But a copy is never
//     completed, so the store is still asked about a conditional write that has left its key's history.

// mayHaveEarlier reports whether a store may have a record of the request from before the upgrade.
func (c *call) mayHaveEarlier() bool {
	t := c.x.topology()
	return c.permitted != nil && c.stamp == 0 && t.NodesDecide() && t.Idempotency.Previous.ID != ""
}

// proceedAfterEarlier continues a call that has no entry.
func (c *call) proceedAfterEarlier() {
	mayLackCopy := c.x.topology().Idempotency.Uncopied || c.level == coord.One
	if mayLackCopy && c.mayHaveEarlier() {
		c.background(func() { c.await(c.findEarlier, c.foundEarlier) })
		return
	}
	c.proceed()
}

// explainUnknown ends a call whose outcome the nodes cannot tell, with the response in its earlier record if possible.
func (c *call) explainUnknown(unknown error) {
	record, err := c.lookUp(c.findEarlier)
	switch {
	case err != nil:
		c.respond(coord.UpdateResult{}, coord.Failed(coord.InDoubt, err))
	case isDecision(&record) && c.isAnsweredBy(&record):
		c.respond(c.answer(&record))
	default:
		c.respond(coord.UpdateResult{}, unknown)
	}
}

func (c *call) earlierName() string {
	name := idempotency.Hash(new(c.identity()))
	return string(name[:])
}

// findEarlier returns the request's record in the configured store or in Postgres, or the zero record.
func (c *call) findEarlier(ctx context.Context) (record coord.IdempotencyRecord, err error) {
	err = c.x.checkEarlierStore(ctx)
	if err == nil && c.x.Responses != nil {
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

// checkEarlierStore fails if only the previous store has some records, and the configuration has another one or none.
// That one would pass every retry for a new request.
func (x *Writer) checkEarlierStore(ctx context.Context) error {
	t := x.topology()
	previous := t.Idempotency.Previous
	if !t.Idempotency.Uncopied || previous.ID == coord.FormerStore || previous.ID == coord.UnnamedStore {
		return nil
	}
	missing := fmt.Errorf("%w: the configuration lacks %s", coord.ErrIdempotencyUnavailable, previous.Place)
	if x.Responses == nil {
		return missing
	}
	if x.Place == previous.Place {
		return nil
	}

	// A store knows its name at every address.
	key := idempotency.Hash(new(storename.NameKey(t)))
	name, err := x.Responses.Get(ctx, string(key[:]))
	if err == nil && hex.EncodeToString(name.Attempt[:]) != previous.ID {
		return missing
	}
	return err
}

// foundEarlier continues the call with the record that the request has left in a store, or with the zero record.
func (c *call) foundEarlier(record coord.IdempotencyRecord) {
	switch {
	case !isDecision(&record):
		c.proceed()
	case c.isAnsweredBy(&record):
		c.respond(c.answer(&record))
	default:
		c.adopt(record)
	}
}

// isDecision is false for a reservation, and for a seal, which only refers to another place.
func isDecision(record *coord.IdempotencyRecord) bool {
	writer := record.Version.Writer.ID
	return record.State >= coord.RecordAssigned && writer != sealWriter && writer != coord.MovedSeal
}
