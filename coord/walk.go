package coord

import (
	"errors"
	"slices"

	"github.com/pairdb/coordinator/ring"
)

// A walk within these limits travels with the reads and writes of single keys. Any other needs a call of its own.
const ShortWalkNames, ShortWalkBytes = 1024, 512 << 10

// Walk asks an executor to pass some rows of a snapshot, for one budget. The node keeps nothing of a walk but the
// snapshot, so a coordinator merges the results of several budgets as it does those of several nodes.
type Walk struct {
	Selection
	Executes []Part // Executes is sorted. The node passes over the keys of other parts.
	At       int64  // At is when expiries are judged, in Unix nanoseconds.

	// Budget ends the walk, but not before its first row. Without any names, the node only keeps the snapshot.
	Budget Work
	// GivesUpAfter, unless 0, ends the walk after so many rows, as soon as half of them have failed to match.
	GivesUpAfter int
	// ValueBytes limits the values in the response.
	ValueBytes int
	// Keeps makes the node keep the snapshot even if the result is complete, and has all its values.
	Keeps bool

	// Crowded walks the crowded keys of the index's prefix instead of its entries (see term.Entries).
	Crowded bool
	// SeeksMarks asks for Walked.HasMarks.
	SeeksMarks bool
	// DeadRun, unless 0, asks for the runs of at least so many names that were dead before the time Passed.
	DeadRun int
	Passed  int64
}

// Selection says which rows match, and what is kept of them. Package collect applies it.
type Selection struct {
	// Documents lets only the JSON objects match that meet Where. Otherwise every live value does, and none is parsed.
	Documents bool
	Where     string
	Format    TermFormat
	ForChange bool
	// Plain has the fields that must be no misfits in a match. FailsAtMisfit makes the first misfit a fault.
	Plain         []string
	FailsAtMisfit bool

	// The rank of a document is its key if ByKey is set, and otherwise the name of its entry in an index on OrderBy.
	// Inverted says which fields descend, and may be empty.
	OrderBy  []string
	Inverted []bool
	ByKey    bool
	Descends bool // Descends makes the highest rank the first, whatever the direction of the walk.
	// A match needs a rank after After, and up to Through. Either is empty if there is no such bound.
	After, Through string

	// Limit is how many matches to return after Offset. With the Limit 0, all matches are only counted or grouped.
	Offset, Limit int
	// Sorts returns the matches with the best ranks, instead of the first ones.
	Sorts bool
	// OmitsOffset leaves out the matches of Offset. Otherwise they come without their values.
	OmitsOffset bool
	// CountUpTo lets the walk go on beyond Limit, until it has counted so many matches.
	CountUpTo int
	// MaxBytes ends a page with the match at which its keys and values exceed this size, but not with the first.
	MaxBytes int
	// MaxValue is the size up to which a match has its value, or is negative. Collections lifts that limit for them.
	MaxValue    int
	Collections bool
	// Delimiter lets the first match of each folder stand for all of its keys (see Folder).
	Delimiter string

	// These fields mean the same as in QueryRequest.
	GroupBy, Sum, Min, Max []string
	// InRuns is set if the first RunFields terms of an entry's name tell its group, so that one value serves a run.
	InRuns    bool
	RunFields int
}

// Aggregates reports whether the result has groups.
func (s *Selection) Aggregates() bool { return len(s.GroupBy)+len(s.Sum)+len(s.Min)+len(s.Max) > 0 }

// Shows reports whether a page has the value of a match, under a prefix.
func (s *Selection) Shows(m *Match, prefix string) bool {
	wanted := m.Size <= s.MaxValue || (s.Collections && m.Type != TypeString)
	return wanted && Folder(m.Name, prefix, s.Delimiter) == ""
}

// BytesOf returns what a match counts towards MaxBytes. All proofs of a folder count the same, or a page that is full
// on one executor could have room once it is merged.
func (s *Selection) BytesOf(m *Match, prefix string) int {
	if folder := Folder(m.Name, prefix, s.Delimiter); folder != "" {
		return len(folder)
	}
	if s.Shows(m, prefix) {
		return len(m.Key()) + m.Size
	}
	return len(m.Key())
}

// Walked is the result of a Walk.
type Walked struct {
	// Snapshot is 0 unless the node keeps the snapshot, which the coordinator must then release.
	Snapshot uint64
	// Last is the name of the last row that was passed, or empty. Ended is set if no row follows.
	Last  string
	Ended bool
	// Complete is set if no further row could change the result.
	Complete bool

	Matches []Match
	Count   int // Count is the number of all matches, returned or not.
	Groups  []GroupPart
	Rows    int // Rows counts the rows that were passed, whether they match or not.
	// The tenant pays for Work, and for Reads, which counts the long values and the crowded keys that were read.
	Work  Work
	Reads int

	// Fault, unless nil, has ended the walk at the row Last. It counts only if the reading turns out to be final.
	Fault *Fault
	// Misfit describes the first term.Misfit, or is empty.
	Misfit string

	// Expired has the expired versions that were passed. If the node keeps the first snapshot for more rows, it also
	// has the latest among those. No row that is still live expires before NextExpiry, unless that is 0.
	Expired    []ExpiredVersion
	NextExpiry int64
	Locks      []LockedVersion  // Locks is set only in a walk of named keys.
	Dead       []SettledVersion // Dead is the answer to Walk.DeadRun.

	// HasCrowded is set if the prefix may have crowded keys. The first walk then passes no row.
	HasCrowded bool
	HasMarks   bool // HasMarks is set if the index has marked a key of the prefix.
}

// Match is a row that a walk has selected.
type Match struct {
	Name  string // Name is the row's name, or its rank if the selection sorts.
	Token ring.Token
	KeyMetadata
	Type   ValueType
	Clock  Clock // Clock is set only in a walk of named keys.
	Value  []byte
	Valued bool
}

// Key returns the key of the match.
func (m *Match) Key() string { return KeyOfEntry(m.Name) }

// GroupPart is what some keys add to a Group.
type GroupPart struct {
	Terms, Values string
	Count         int
	Sums          []string  // Sums has a decimal.Total as text for each field of Sum.
	Extremes      []Extreme // Extremes has an element for each field of Min, and then of Max.
}

// Extreme is the lowest or the highest value of a field. It is zero if there is none.
type Extreme struct {
	Rank string // Rank is the value's term, which is inverted for a maximum. So the lowest rank wins.
	JSON string
}

// Fault is why some key cannot be judged or counted. It is an error of the request, and not of the node.
type Fault struct {
	Kind    int // Kind is an index in faultKinds.
	Message string
}

func faultKinds() []error { return []error{ErrInvalidRequest, ErrNotANumber, ErrNotComparable} }

// NewFault returns the Fault with the text of an error.
func NewFault(err error) *Fault {
	kind := slices.IndexFunc(faultKinds(), func(kind error) bool { return errors.Is(err, kind) })
	return &Fault{Kind: max(kind, 0), Message: err.Error()}
}

func (f *Fault) Error() string { return f.Message }

// Is reports whether the fault is of a kind.
func (f *Fault) Is(kind error) bool { return slices.Index(faultKinds(), kind) == f.Kind }

// WalkRequest walks further rows of a kept snapshot. It fails with ErrSnapshotLost if the node no longer has that.
type WalkRequest struct {
	returns[Walked]
	Snapshot uint64
	Rows     Rows // Rows are names, or entries of the index that the first walk had.
	Reverse  bool
	Walk     Walk
}

// Check implements NodeRequest.
func (r WalkRequest) Check() error { return r.Rows.check() }

// EndWalkRequest releases a kept snapshot. A node also does that by itself, if nobody has walked it for long.
type EndWalkRequest struct {
	returns[Done]
	Snapshot uint64
}

// Check implements NodeRequest.
func (r EndWalkRequest) Check() error {
	if r.Snapshot == 0 {
		return malformed("the end of a walk needs its snapshot")
	}
	return nil
}
