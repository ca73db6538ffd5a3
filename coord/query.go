package coord

// QueryRequest asks for a page of the keys whose JSON values meet some conditions. The engine checks Where, OrderBy
// and After. The caller must have checked the other fields.
type QueryRequest struct {
	Tenant  string
	Prefix  string
	Where   string   // Where is JSON text, as term.ParseFilter takes it.
	OrderBy []string // OrderBy has the fields that order the result before the key does. It needs an index.
	Reverse bool
	Scan    bool // Scan filters a listing, and uses no index.

	Count  bool // Count asks only for the number of keys.
	Values bool // Values asks for the value of every key.

	After      *QueryCursor // After is QueryPage.Next of the previous page, or nil.
	Limit      int          // Limit is the maximum number of keys, from 1 to MaxScanPage.
	MaxVisited int          // A nonzero MaxVisited ends the page after about that many entries or names.
	MaxBytes   int          // A nonzero MaxBytes lowers the limit for the keys and values of a page with several keys.

	// Scheduler, unless nil, makes the parsing of large values wait for a CPU slot of the tenant, until the deadline.
	Scheduler Scheduler
}

// QueryCursor is the place after which a query continues. It contains values, and so belongs in no log.
type QueryCursor struct {
	Query uint64  // Query is a hash of the request's fields that select and order the keys.
	Index IndexID // Index is 0 in a scan.
	Name  string  // Name is a key in a scan, and otherwise a result of EntryName.
}

// QueryPage is a page of a query's result. Any page may be short or empty.
type QueryPage struct {
	Keys     []string
	Values   []ListedValue // Values has an element for each key, if the request asks for values.
	Metadata []KeyMetadata // Metadata[i] describes Keys[i].
	Count    int           // Count is the number of keys, also if the request asks for nothing else.
	Next     *QueryCursor  // Next is nil at the end.

	// The remaining fields are valid after an error too.
	Index *Index // Index is the index that has served the page, or nil.
	Cost  QueryCost
}

// QueryCost is the work for one page of a query.
type QueryCost struct {
	Visited int // Visited counts entries or names. The engine has charged for them, as for those of a listing.
	Reads   int // Reads counts the keys that were read at quorum. The caller charges for them, and for Bytes.
	Bytes   int // Bytes is the size of the values that were fetched or read, whether they match or not.
}
