package coord

// QueryRequest asks for a page of the keys whose JSON values meet some conditions. The engine checks Where, After,
// and all lists of fields. The caller must have checked the other fields.
type QueryRequest struct {
	Tenant string
	Prefix string
	Where  string // Where is JSON text, as term.ParseFilter takes it.
	// OrderBy has the fields that order the result before the key does. A field with a - in front descends. If all
	// fields do, so does the key.
	OrderBy []string
	ByKey   bool // ByKey orders the result by the key alone, under any plan. It excludes OrderBy.
	Reverse bool

	// A query needs an index that fits, or one of the following three.
	Scan bool // Scan filters a listing, and uses no index.
	// Candidates, unless nil, are the only keys that can match. They are valid, and at most MaxCandidates.
	Candidates []string
	// MaxVisited, unless 0, permits any index, a sort and a scan. The query fails with ErrQueryTooCostly if the best
	// plan has to pass more entries than this. Probes and further rounds do not count.
	MaxVisited int

	// ForChange is set if the keys are to be patched or deleted. The query then fails at a term.Misfit, as an aggregate
	// does.
	ForChange bool

	Count  bool // Count asks only for the number of keys.
	Values bool // Values asks for the value of every key.
	// GroupBy has up to three fields, and asks for QueryPage.Groups. It needs Count.
	GroupBy []string
	// Sum, Min and Max have up to eight fields in all, and need Count. Without GroupBy, they ask for a single group.
	Sum, Min, Max []string
	// CountUpTo, unless 0, asks for QueryPage.Total. It excludes Count. Only a Loop may have it with After.
	CountUpTo int

	AfterKey string       // AfterKey, unless empty, takes the place of After. It needs ByKey.
	After    *QueryCursor // After is QueryPage.Next of the previous page, or nil.
	Offset   int          // Offset skips keys. It needs an order or a scan. Only a Loop may have it with After.
	Limit    int          // Limit is the maximum number of keys. Only a count may have 0, and is then whole.
	MaxBytes int          // A nonzero MaxBytes lowers the limit for the keys and values of a page with several keys.
	// Whole lets the page have MaxWholeBytes, and makes it fail instead of ending early for lack of time or rate.
	Whole bool
	// Loop promises that the caller follows all cursors, also those of QueryPage.Rest. It then meets each key exactly
	// once that matches throughout. With a cursor that Collects, Limit is that of the remaining loop.
	Loop bool

	Include *Inclusion // Include is nil unless the page refers to further keys.
}

// Inclusion reads the keys to which a page refers, at the page's moment.
type Inclusion struct {
	Prefixes []string // Each of those keys has one of the prefixes.
	// Follow reads the keys of a page, and must return the errors of list. The engine calls it again, with another
	// page, if a key has changed meanwhile. Each request needs KeysRequest.Keys, and fewer than MaxNamedKeys.
	Follow func(page *QueryPage, list func(KeysRequest) (KeysPage, error)) error
}

// MaxCandidates limits QueryRequest.Candidates.
const MaxCandidates = 1000

// QueryCursor is the place after which a query continues. It contains values, and so belongs in no log.
type QueryCursor struct {
	Query uint64  // Query is a hash of the request's fields that select and order the keys.
	Index IndexID // Index is 0 in a scan. It binds only the next page of a query without an order.
	Name  string  // Name is a key if only keys order the page, and otherwise a result of EntryName.

	// The cursors of a loop may have the following fields instead of a Name.
	Collects bool     // Collects asks for QueryPage.Rest.
	Seen     []uint64 // Seen has the hashes of the keys that Rest must leave out.
	Keys     []string // Keys are the keys to read, without the query's prefix.
}

// A QueryCursor has at most MaxCursorKeys in Seen or in Keys. The names have at most MaxCursorBytes, with one for each.
const (
	MaxCursorKeys  = 1000
	MaxCursorBytes = 256 << 10
)

// MaxWholeBytes limits the keys and values of a page that must be whole, and the groups of a count.
const MaxWholeBytes = 32 << 20

// QueryPage is a page of a query's result. Any page may be short or empty.
type QueryPage struct {
	Keys     []string
	Values   []ListedValue // Values has an element for each key, if the request asks for values.
	Metadata []KeyMetadata // Metadata[i] describes Keys[i].
	Count    int           // Count is the number of keys, also if the request asks for nothing else.
	Groups   []Group       // Groups has the groups of this page's keys, sorted by their terms.
	Next     *QueryCursor  // Next is nil at the end. After a full page, it has nothing but the last key's place.
	Rest     []QueryCursor // Rest replaces Next in a loop: one cursor that Collects, and then those of all pages.
	Full     bool          // Full is set if the page has ended at its limit of bytes.
	Total    int           // Total is the number of all matches, up to QueryRequest.CountUpTo.
	Advice   string        // Advice says what would help a query that is wasteful, or has met a term.Misfit.

	// The remaining fields are valid after an error too.
	Index *Index // Index is the index that has served the page, or nil.
	Cost  QueryCost
}

// MaxGroups limits the groups of a count.
const MaxGroups = 10_000

// Group is an aggregate of the keys that have the same values in some fields.
type Group struct {
	Terms  string // Terms are the joined terms of the values. They identify the group, and sort like the values.
	Values string // Values is a JSON array with the values, as one of the keys spells them.
	Count  int
	// Sum, Min and Max map the request's fields to JSON: an exact decimal, or a value as a key spells it, or null.
	Sum, Min, Max map[string]string
}

// EmptyGroupBytes is about the size of the count and the framing of a Group.
const EmptyGroupBytes = 16

// Bytes returns about what the group adds to a response.
func (g *Group) Bytes() int {
	bytes := len(g.Terms) + len(g.Values) + EmptyGroupBytes
	for _, results := range [...]map[string]string{g.Sum, g.Min, g.Max} {
		for field, result := range results {
			bytes += len(field) + len(result)
		}
	}
	return bytes
}

// QueryCost is the work for one page of a query.
type QueryCost struct {
	Visited int // Visited counts entries or names, and the opaque keys that the nodes have named.
	Reads   int // Reads counts the keys that were read at quorum.
	Rounds  int // Rounds counts how often the nodes were asked to show one moment.
	Bytes   int // Bytes is the size of those entries and names, and of all values, whether they match or not.
}
