package bulk

import (
	"math"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/keyname"
	"github.com/pairdb/coordinator/rpc/client"
	"github.com/pairdb/coordinator/rpc/entry"
)

// Entry is a key and a value from an import source or a dump.
type Entry struct {
	Tenant  string // Tenant is empty if the source has no tenants.
	DB      int    // DB is the Redis database number, below keyname.Databases.
	Key     string // Key may contain any bytes.
	Type    coord.ValueType
	Value   []byte // Value holds a string as is, and a collection in the encoding of package collection.
	Expires int64  // Expires is in Unix milliseconds; 0 means never.

	line int // line is the entry's line number in the input of Load.
}

// storedEntry splits a key as the cluster stores it into the Redis database number and the key that clients see.
func storedEntry(stored string) Entry {
	if db, key, ok := keyname.Parse(stored); ok {
		return Entry{DB: db, Key: key}
	}
	return Entry{Key: stored}
}

// latestExpiry is the latest time that a version can hold, in Unix milliseconds.
const latestExpiry = math.MaxInt64 / int64(time.Millisecond)

// request returns the write request for an entry. The caller sets the tenant.
func (e *Entry) request(consistency string) client.WriteRequest {
	r := client.WriteRequest{
		Key: keyname.Stored(e.DB, e.Key), Value: e.Value, Type: entry.TypeName(e.Type),
		Raw: true, Level: client.Level(consistency),
	}
	if e.Expires != 0 {
		r.ExpiresAt = time.UnixMilli(min(e.Expires, latestExpiry))
	}
	if r.Level == client.One && (e.Expires != 0 || r.Type != "") {
		// The API rejects expiry and collections at level one.
		r.Level = client.Quorum
	}
	return r
}

// Sink receives the entries of an import source. The methods are never called concurrently.
type Sink interface {
	// Add takes an entry. An error ends the import.
	Add(Entry) error
	// Damaged reports an entry that cannot be read. The import continues with the next entry.
	Damaged(where string, err error)
	// Skipped counts n entries that are not imported. The kind is a noun such as "list". The name is
	// an example key, and may be empty.
	Skipped(kind, name string, n int64)
}

// RedisSink also receives warnings about the completeness of a Redis server or file.
type RedisSink interface {
	Sink
	// Incomplete reports why the source has only a part of the data. A returned error ends the import.
	Incomplete(reason error) error
	// Warn tells the user that the import may lack some of the source's data. The import continues.
	Warn(text string)
}
