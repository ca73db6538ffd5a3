package badger

import (
	"errors"
	"maps"
	"time"

	"github.com/dgraph-io/badger/v4"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/idempotency"
)

type recordKey = [idempotency.HashBytes]byte

// maxDeferredLease is the longest reservation that stays in memory. A longer one, such as the reservation that holds
// the store's name, is meant to outlast the process.
const maxDeferredLease = 365 * 24 * time.Hour

// deferred holds the idempotency records that are only in memory so far, so that a request needs one sync, not three.
//
// A request takes effect at most once because the write's version is durable before any replica receives the version.
// A reservation only excludes other attempts, which a crash ends too. If a crash loses a completion, the record is
// coord.RecordAssigned again, and a retry sends the same version once more.
type deferred struct {
	reserved map[recordKey]storedRecord
	// completed holds the idempotency records of finished requests until the next commit.
	completed map[recordKey]storedRecord
}

func (d deferred) get(key recordKey) (storedRecord, bool) {
	if r, ok := d.completed[key]; ok {
		return r, true
	}
	r, ok := d.reserved[key]
	return r, ok
}

// put keeps the idempotency record of a reserved or finished request in memory. For a record in any other state, put
// reports false, and the caller must commit the record to disk.
func (d deferred) put(key recordKey, r storedRecord) bool {
	d.remove(key)
	switch r.State {
	case coord.RecordReserved:
		d.reserved[key] = r
	case coord.RecordDone:
		d.completed[key] = r
	default:
		return false
	}
	return true
}

func (d deferred) remove(key recordKey) {
	delete(d.reserved, key)
	delete(d.completed, key)
}

// expire forgets the expired reservations of idempotency keys, which abandoned requests have left.
func (d deferred) expire(now time.Time) {
	maps.DeleteFunc(d.reserved, func(_ recordKey, r storedRecord) bool { return !now.Before(r.ends) })
}

// commitWith commits a transaction, together with as many of the given in-memory records as fit. The added records
// are removed from the map even if the commit fails, as in a crash.
func (c *Idempotency) commitWith(txn *badger.Txn, records map[recordKey]storedRecord) error {
	now := c.opts.Wall()
	for key, r := range records {
		if err := c.setRecord(txn, key, &r, now); errors.Is(err, badger.ErrTxnTooBig) {
			break
		} else if err != nil {
			return err
		}
		delete(records, key)
	}
	return c.commit(txn)
}

// flush commits records that were only in memory, unless an earlier commit has failed or the disk is full.
func (c *Idempotency) flush(records map[recordKey]storedRecord) (err error) {
	for len(records) > 0 && !c.broken && c.diskFull() == nil {
		txn := c.db.NewTransaction(true)
		err = c.commitWith(txn, records)
		txn.Discard()
		c.broken = err != nil
	}
	return err
}
