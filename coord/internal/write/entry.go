package write

import (
	"context"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/idempotency"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/coord/panics"
)

// An entry is a copy of a finished record, in the store of responses. The names in parentheses are planted bugs.
//
//  1. Its name includes the cluster's id. Otherwise a cluster that was restored beside the old store would acknowledge
//     writes that it lacks. (NoClusterInName.)
//  2. It answers a retry only after the checks of a record: fingerprint, TTL and undo. (EntryIgnoresUndo.)
//  3. It is stored only once its write has met its level. (StoresBeforeCommit.)
//  4. It no longer speaks for the nodes once one of them has restarted, because they may have gone back to snapshots.
//     (EntryOutlivesNodes.)
//
// So a lost entry costs the calls that the first attempt has made, and nothing else. Only at the level One is the entry
// the sole memory. A retry then writes again if the first attempt has not finished, or the store has forgotten it.

// usesStore reports whether a request with an idempotency key has an entry. A stamp lives too briefly for one.
func (x *Writer) usesStore(r *request) bool {
	return x.Responses != nil && r.stamp == 0 && x.topology().NodesDecide()
}

// askStore looks for the request's entry, and continues the call with it.
func (c *call) askStore() {
	c.entryName = idempotency.EntryName(c.x.topology().Cluster, new(c.identity()))
	if c.x.choose(&c.request) != storeOnly {
		c.x.Responses.Find(c.entryName, c.foundEntry)
		return
	}
	c.background(func() { c.await(c.findEntry, c.foundEntry) })
}

func (c *call) findEntry(ctx context.Context) (coord.IdempotencyRecord, error) {
	return c.x.Responses.Get(ctx, c.entryName)
}

// lookup returns a request's record in some store, or the zero record.
type lookup func(context.Context) (coord.IdempotencyRecord, error)

// await continues a call that cannot do without a store with the result of a lookup there, or else refuses it.
func (c *call) await(find lookup, found func(coord.IdempotencyRecord)) {
	record, err := c.lookUp(find)
	if err != nil {
		c.refuse(err)
		return
	}
	found(record)
}

// lookUp runs a lookup until the call's deadline.
func (c *call) lookUp(find lookup) (coord.IdempotencyRecord, error) {
	ctx, cancel := context.WithDeadline(c.ctx, c.deadline)
	defer cancel()
	record, err := find(ctx)
	if err != nil && ctx.Err() != nil {
		err = cluster.AbandonError(ctx)
	}
	return record, err
}

// foundEntry continues the call with the request's entry, or with the zero record.
func (c *call) foundEntry(entry coord.IdempotencyRecord) {
	defer panics.Handle(c.abort)

	switch {
	case !c.counts(&entry):
		c.proceedAfterEarlier()
	case c.isAnsweredBy(&entry):
		c.respond(c.answer(&entry))
	case entry.Level == coord.One:
		c.background(func() { c.adopt(entry) }) // The nodes have no record, and the retry must send the same version.
	default:
		c.proceed()
	}
}

// counts reports whether the result of a lookup is an entry that is still in force.
func (c *call) counts(entry *coord.IdempotencyRecord) bool {
	if entry.State != coord.RecordDone {
		return false
	}
	written := time.Unix(0, entry.Version.Timestamp)
	if c.x.Cluster.Clock.Wall().Sub(written) >= c.x.IdempotencyTTL {
		return false // The store counts the TTL by its own clock, and from a later moment.
	}
	return entry.Level == coord.One || !c.x.Cluster.View().StartedSince(written)
}

// needsEntry reports whether a result must be kept. A duplicate does not tell the time of its write.
func (c *call) needsEntry(duplicate bool, err error) bool {
	return c.entryName != "" && err == nil && !duplicate
}

func (c *call) entryOfPut(result *coord.WriteResult) *coord.IdempotencyRecord {
	return &coord.IdempotencyRecord{
		State: coord.RecordDone, Level: result.Level, Fingerprint: c.fingerprint(), Version: result.Version,
	}
}

// keepResult stores the entry of a transaction or an update.
func (c *call) keepResult(result *coord.UpdateResult) {
	var response []byte
	if !c.blind {
		response = c.update.Encode(result.Response)
		if response == nil {
			return // The request asks that a retry run its function again.
		}
	}
	entry := idempotency.Finished(c.fingerprint(), result, response, c.x.Cluster.Clock.Wall())
	c.x.Responses.Keep(c.entryName, &entry)
}

// writeWithoutRecord runs a put or delete that has no entry, and responds once it has one.
func (c *call) writeWithoutRecord() {
	if c.put.Rejection != nil {
		c.refuse(c.put.Rejection)
		return
	}

	plain := *c.put
	plain.IdempotencyKey = ""
	plain.More = false
	result, err := c.x.Keys.Write(c.ctx, c.meter, plain)
	if err == nil {
		// A client that has gone will retry, and needs the entry all the more.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(c.ctx), time.Until(c.deadline)/2)
		defer cancel()
		c.x.Responses.Put(ctx, c.entryName, c.entryOfPut(&result))
	}
	c.respond(updateResult(&result), err)
}

// fingerprint returns the fingerprint of the request's record.
func (c *call) fingerprint() coord.Fingerprint {
	if c.blind {
		return protocol.FingerprintOf(c.put)
	}
	return c.update.Fingerprint
}
