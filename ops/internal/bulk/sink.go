package bulk

import (
	"math"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/keyname"
	"github.com/pairdb/coordinator/rpc/client"
	"github.com/pairdb/coordinator/rpc/entry"
)

// Entry is a key with its value.
type Entry struct {
	Tenant  string // empty if the source has no tenants
	DB      int    // below keyname.Databases
	Key     string // any bytes
	Type    coord.ValueType
	Value   []byte // of a collection: its stored form
	Expires int64  // Unix milliseconds; 0: never
}

// storedEntry returns an entry without a value for a stored key.
func storedEntry(stored string) Entry {
	if db, key, ok := keyname.Parse(stored); ok {
		return Entry{DB: db, Key: key}
	}
	return Entry{Key: stored}
}

// latestExpiry is the latest time that a version can hold, in Unix milliseconds.
const latestExpiry = math.MaxInt64 / int64(time.Millisecond)

// request returns the write of an entry, without its tenant.
func (e *Entry) request(consistency string) client.WriteRequest {
	r := client.WriteRequest{Key: keyname.Stored(e.DB, e.Key), Value: e.Value, Type: entry.TypeName(e.Type), Raw: true, Level: client.Level(consistency)}
	if e.Expires != 0 {
		r.ExpiresAt = time.UnixMilli(min(e.Expires, latestExpiry))
	}
	if r.Level == client.One && (e.Expires != 0 || r.Type != "") { // the API rejects that
		r.Level = client.Quorum
	}
	return r
}

// Sink receives what a source contains. Its methods are called one after another.
type Sink interface {
	// Add takes an entry. Its error ends the import.
	Add(Entry) error
	// Damaged reports an entry that cannot be read. The import continues behind it.
	Damaged(where string, err error)
	// Skipped counts entries that are not imported. Kind is a noun such as "list". Name is
	// that of one of them, and may be empty.
	Skipped(kind, name string, n int64)
}

// RedisSink also receives what a Redis server or file says about itself.
type RedisSink interface {
	Sink
	// Incomplete reports why the source is only a part of the data. Its error ends the import.
	Incomplete(reason error) error
	// Warn reports that something may be missing.
	Warn(text string)
}
