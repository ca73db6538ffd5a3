package coord

import (
	"cmp"
	"slices"
	"strings"
	"time"
)

// Each storage node remembers which rows it has changed in the last seconds. A row is a name, or an entry of an index.
// With that log, a coordinator makes a page show one moment (see package moment).

// MaxNamedKeys limits the keys of ListRequest.Keys and of Rows.Keys. A read of more asks a node in parts.
const MaxNamedKeys = 10_000

// Rows selects some rows of a keyspace. It never has internal keys, and those of other Redis databases than 0 only if
// it names them.
type Rows struct {
	Keyspace, Prefix string
	// Index and Fixed mean the same as in IndexRequest. If Index is 0, the rows are names.
	Index IndexID
	Fixed []string
	// Start is the name of the lowest row, and End the name above the highest. An empty End means no limit.
	Start, End string
	Keys       []Position // Keys means the same as in ListRequest.
	// AllDatabases includes the names of all Redis databases, as if Keys named them. Only a reading knows it.
	AllDatabases bool
}

// Rows returns the rows that a listing by name has passed when it stops after a position, or at its end if that is nil.
func (r *ListRequest) Rows(last *Position) Rows {
	rows := Rows{Keyspace: r.Keyspace, Prefix: r.Prefix, Start: r.Start, End: r.End, Keys: r.Keys}
	raise := func(start string) { rows.Start = max(rows.Start, start) }
	lower := func(end string) { rows.End = min(end, cmp.Or(rows.End, end)) }

	reverse := r.Order == ByNameReversed
	if r.After != nil && reverse {
		lower(r.After.Key)
	} else if r.After != nil {
		raise(r.After.Key + "\x00")
	}
	if last != nil && reverse {
		raise(last.Key)
	} else if last != nil {
		lower(last.Key + "\x00")
	}
	return rows
}

// Rows is ListRequest.Rows for the entries of an index.
func (r *IndexRequest) Rows(last *Position) Rows {
	rows := r.ListRequest.Rows(last)
	rows.Index = r.Index
	rows.Fixed = r.Fixed
	return rows
}

// Bounds reports whether the name of a row lies between Start and End.
func (r *Rows) Bounds(name string) bool { return r.Start <= name && (r.End == "" || name < r.End) }

// Names returns an interval with all keys that can have one of the rows.
func (r *Rows) Names() Interval {
	if r.Index != 0 {
		return IntervalOf(r.Prefix, "", "")
	}
	names := IntervalOf(r.Prefix, r.Start, r.End)
	if n := len(r.Keys); n > 0 {
		names = Interval{max(names.Low, r.Keys[0].Key), min(names.High, r.Keys[n-1].Key+"\x00")}
	}
	return names
}

// HasKey reports whether some keys, which are sorted by name, include one.
func HasKey(keys []Position, key string) bool {
	_, found := slices.BinarySearchFunc(keys, key, func(p Position, key string) int {
		return strings.Compare(p.Key, key)
	})
	return found
}

// checkNamedKeys rejects keys that are too many, or not in ascending order.
func checkNamedKeys(keys []Position) error {
	if !slices.IsSortedFunc(keys, ByName.Compare) {
		return malformed("the named keys are not in ascending order")
	}
	return checkCount("named keys", len(keys), MaxNamedKeys)
}

// CheckRequest asks which of some rows a node has changed since an earlier response. It reads nothing from the disk.
type CheckRequest struct {
	returns[CheckResponse]
	Rows
	Since Moment // Since is ScanPage.At, or CheckResponse.At.
	Claim Claim  // Claim, unless zero, claims the keys that can have one of the rows.
}

// Check implements NodeRequest.
func (r CheckRequest) Check() error {
	if r.Keyspace == "" || (r.Index == 0) != (len(r.Fixed) == 0) {
		return malformed("a check needs a keyspace, and an index needs its fixed terms")
	}
	return cmp.Or(checkCount("alternatives", len(r.Fixed), MaxAlternatives), checkNamedKeys(r.Keys))
}

// CheckResponse is the response to a CheckRequest.
type CheckResponse struct {
	// Forgotten is set, and nothing else, if the node has restarted, or its log no longer reaches back so far.
	Forgotten bool
	// Changes has each key once whose rows or lock have changed. In an index, the locks of the whole prefix count.
	Changes []RowReport
	At      Moment // At is where the next check begins.
	More    bool   // More is set if the response is full, and the node has further changes after At.
	// Rest is for how long the writers of these keys should be spared another claim.
	Rest    time.Duration
	Visited int // Visited counts the changes of the keyspace that the node has looked at.
}

// RowReport is what a node has done to a key since its last response, and what it now holds.
type RowReport struct {
	Position
	Touched bool // Touched is set if one of the rows was written or removed, by more than a lock or a new ballot.
	Again   bool // Again is set if the key has changed once more since then.
	// BrokeLock is set if another write than its unlock has replaced a lock. The node cannot tell what that stood for.
	BrokeLock bool

	HasRow   bool // HasRow is set if the present version has one of the rows.
	Change   ChangeID
	Ended    int64 // Ended is Head.Expires if the version is Stripped, and otherwise 0.
	LockedAt int64 // LockedAt is the timestamp of the version if it is locked, and otherwise 0.
}
