package bulk

// Entry is a key with its value.
type Entry struct {
	Tenant  string // empty if the source has no tenants
	Key     string
	Value   []byte
	Expires int64 // Unix milliseconds; 0: never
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
