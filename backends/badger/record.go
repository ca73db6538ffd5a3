package badger

import (
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/dgraph-io/badger/v4"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/idempotency"
)

// expirySlack is how much longer Badger keeps an expired record. Badger's expiry
// has a resolution of seconds and ignores IdempotencyOptions.Wall.
const expirySlack = time.Minute

// storedRecord is an idempotency record with an expiry time. The zero value means that no record exists.
type storedRecord struct {
	coord.IdempotencyRecord
	ends time.Time
}

func (c *Idempotency) setRecord(txn *badger.Txn, key recordKey, r *storedRecord, now time.Time) error {
	value := binary.BigEndian.AppendUint64(make([]byte, 0, 128), uint64(r.ends.UnixNano()))
	value = idempotency.Append(value, &r.IdempotencyRecord)
	c.disk.spend(len(key) + len(value))
	return txn.SetEntry(badger.NewEntry(key[:], value).WithTTL(max(r.ends.Sub(now), 0) + expirySlack))
}

// getRecord reads a record. The stored value is the expiry in Unix nanoseconds (8 bytes, big-endian), followed by
// the record as encoded by idempotency.Append.
func getRecord(txn *badger.Txn, key []byte) (storedRecord, error) {
	item, err := txn.Get(key)
	if errors.Is(err, badger.ErrKeyNotFound) {
		return storedRecord{}, nil
	}
	if err != nil {
		return storedRecord{}, err
	}
	var r storedRecord
	err = item.Value(func(value []byte) (err error) {
		if len(value) < 8 {
			return fmt.Errorf("%w: %d bytes", coord.ErrCorrupt, len(value))
		}
		r.ends = time.Unix(0, int64(binary.BigEndian.Uint64(value)))
		r.IdempotencyRecord, err = idempotency.Decode(value[8:])
		return err
	})
	return r, err
}
