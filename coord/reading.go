package coord

import (
	"cmp"
	"hash/fnv"
	"slices"
	"time"

	"github.com/pairdb/coordinator/ring"
)

// In a reading, one replica walks a snapshot, and the rest of a majority only reports what it has changed (see package
// fringe). This file has the reports, and walk.go the walks. Both need ClusterVersion9.

// Part numbers the tokens of a Division that have the same replicas.
type Part uint32

// Division divides the ring into parts. It comes from a coordinator, so a node needs no ring. A Division is immutable.
type Division struct {
	ID     uint64       // ID is a hash of the other fields.
	Starts []ring.Token // Starts has the first token of each stretch of the ring, ascending from 0.
	Parts  []Part       // Parts[i] has the stretch that begins at Starts[i]. No part is above the number of stretches.
}

// NewDivision returns a Division with its ID.
func NewDivision(starts []ring.Token, parts []Part) *Division {
	id := uint64(sumSeed)
	for i := range starts {
		id = sumMix(sumMix(id, uint64(starts[i])), uint64(parts[i]))
	}
	return &Division{id, starts, parts}
}

// StretchOf returns the index in Starts of the stretch with a token.
func (d *Division) StretchOf(token ring.Token) int {
	at, begins := slices.BinarySearch(d.Starts, token)
	if begins {
		return at
	}
	return at - 1
}

// PartOf returns the part with a token.
func (d *Division) PartOf(token ring.Token) Part { return d.Parts[d.StretchOf(token)] }

// Share is the keys of one keyspace for which a node is asked.
type Share struct {
	Keyspace string
	// Division has only its ID, unless it is short, or the node has responded with Report.LacksDivision.
	Division *Division
	Parts    []Part // Parts is sorted.
}

// Has reports whether the share has the keys at a token. The Division must be whole.
func (s *Share) Has(token ring.Token) bool {
	_, found := slices.BinarySearch(s.Parts, s.Division.PartOf(token))
	return found
}

func (s *Share) check() error {
	d := s.Division
	if s.Keyspace == "" || d == nil || !slices.IsSorted(s.Parts) {
		return malformed("a report needs a keyspace, a division, and its parts in order")
	}
	if len(d.Starts) == 0 && len(d.Parts) == 0 {
		return nil
	}
	if len(d.Starts) != len(d.Parts) || d.Starts[0] != 0 || !slices.IsSorted(d.Starts) {
		return malformed("the stretches of a division do not cover the ring in order")
	}
	return checkCount("parts", int(slices.Max(d.Parts))+1, len(d.Parts))
}

// MaxReadingRanges limits the ranges of a ReportRequest.
const MaxReadingRanges = 4

// LogPosition is a place in the log of a node's changes.
type LogPosition struct{ Incarnation, Changes uint64 }

// ReportRequest asks a node for its digests and its latest changes, and lets an executor begin its walk.
type ReportRequest struct {
	returns[Report]
	Share
	// Ranges are those of the reading. Only the first is walked, and only that can be of an index.
	Ranges  []Rows
	Reverse bool

	// Tail is the age up to which changes are reported.
	Tail time.Duration
	// Narrow limits the digests and the changes to the keys that can have a row in Ranges, which costs a walk of them.
	// NarrowTo, unless empty, is the last name of the first range that counts then.
	Narrow   bool
	NarrowTo string
	// Since, unless zero, takes the place of Tail. The report then has only the changes of those keys, and no digests.
	Since LogPosition

	Claim Claim // Claim, unless zero, claims the keys that can have a row in Ranges.
	Walk  *Walk // Walk is nil for a voucher.
}

// Check implements NodeRequest.
func (r ReportRequest) Check() error {
	if len(r.Ranges) == 0 {
		return malformed("a report needs a range")
	}
	err := cmp.Or(r.Share.check(), checkCount("ranges", len(r.Ranges), MaxReadingRanges))
	for i := range r.Ranges {
		err = cmp.Or(err, r.Ranges[i].check())
	}
	return err
}

// Covered returns the ranges whose keys a narrow report has.
func (r *ReportRequest) Covered() []Rows {
	if r.NarrowTo == "" {
		return r.Ranges
	}
	ranges := slices.Clone(r.Ranges)
	if r.Reverse {
		ranges[0].Start = r.NarrowTo
	} else {
		ranges[0].End = r.NarrowTo + "\x00"
	}
	return ranges
}

func (r *Rows) check() error {
	if (r.Index == 0) != (len(r.Fixed) == 0) {
		return malformed("an index needs its fixed terms")
	}
	return cmp.Or(checkCount("alternatives", len(r.Fixed), MaxAlternatives), checkNamedKeys(r.Keys))
}

// Report is the response to a ReportRequest. Its digests, changes and locks are of one instant, and include the commit
// that is under way.
type Report struct {
	LacksDivision bool // LacksDivision is set, and nothing else, if the node does not know the Division by its ID.

	Position LogPosition
	// Digests has the exclusive or of all LoggedVersion.Sum in each of the request's parts. It is empty if the node
	// cannot tell. If Counting is set, the node will be able to.
	Digests  []uint64
	Counting bool
	// Changes are in the order of the log. They include all that are younger than Reach, which is 0 if the log no
	// longer has ReportRequest.Since.
	Changes []LoggedChange
	Reach   time.Duration
	Older   bool // Older is set if the log has older changes too.

	Ended int64         // Ended is the latest expiry that a read has stored in the keyspace (see Version.Ended).
	Rest  time.Duration // Rest is for how long the writers of the ranges should be spared another claim.
	Busy  time.Duration // Busy is for how long the node has worked after the report's instant.
	// Visited counts the names that the node has walked for the digests.
	Visited int

	// The remaining fields are an executor's.
	Locks     []LockedVersion // Locks are those on the keys that can have a row in the ranges.
	MoreLocks bool            // MoreLocks is set if they are too many for one response.
	Walked    Walked
}

// LoggedChange is what a node has done to a key.
type LoggedChange struct {
	Key           string
	Part          Part
	Age           time.Duration // Age is 0 until the commit is durable.
	Before, After LoggedVersion
	// Passed is set if the node has acknowledged After, but has kept Before, which is higher.
	Passed bool
	// Skips is set if the value may have had another content between the two (see Head.SkipsChange).
	Skips bool
}

// LoggedVersion is what a reading needs to know of a version. It is zero for an absent key.
type LoggedVersion struct {
	Sum       uint64 // Sum is the VersionChecksum.
	Timestamp int64
	Value     uint64 // Value is the result of ValueID.
	Lock      uint64 // Lock is the result of LockID.
	Expires   int64
	Valued    bool // Valued is Head.HasValue.
	Stripped  bool

	// Indexed is set if the version has an entry in the request's range of an index. Entry is the name of the first
	// that a walk would meet, or is empty if the entry may lie anywhere.
	Indexed bool
	Entry   string
}

// LogVersion returns what a log keeps of a version, without its entries.
func LogVersion(key string, h *Head) LoggedVersion {
	if !h.Exists() {
		return LoggedVersion{}
	}
	v := LoggedVersion{
		Sum: VersionChecksum(key, h), Timestamp: h.Timestamp, Value: ValueID(h), Expires: h.Expires,
		Valued: h.HasValue(), Stripped: h.Stripped,
	}
	v.Lock = LockID(h.Lock)
	return v
}

// LockID returns a hash of Lock.ID, or 0 for nil.
func LockID(l *Lock) uint64 {
	if l == nil {
		return 0
	}
	hash := fnv.New64a()
	_, _ = hash.Write(l.ID[:]) // A hash never fails.
	return hash.Sum64() | 1
}

// ValueID returns a hash of Head.Change, which a lock or a new ballot leaves as it is. It is 0 for a key that has never
// been written.
func ValueID(h *Head) uint64 {
	change := h.Change()
	if change == (ChangeID{}) {
		return 0
	}
	return sumMix(sumMix(sumSeed, uint64(change.Timestamp)), uint64(change.Writer)<<32|uint64(change.Part)) | 1
}

// LockedVersion is a version with a lock. Its fields mean the same as in LoggedChange and LoggedVersion.
type LockedVersion struct {
	Key         string
	Part        Part
	Timestamp   int64
	Value, Lock uint64
}

// ExpiredVersion is a version that a walk leaves out, because its value has expired.
type ExpiredVersion struct {
	Position
	Sum, Value uint64 // These mean the same as in LoggedVersion.
	Expires    int64
	Stripped   bool
}

// DoubtRequest asks whether some expiries are decided. The response has the indexes of the versions that the node does
// not hold, or of whose keys a change may be under way (see Call.Undecided).
type DoubtRequest struct {
	returns[[]int]
	Keyspace string
	Versions []ExpiredVersion // Only Position and Sum count.
}

// Check implements NodeRequest.
func (r DoubtRequest) Check() error {
	if r.Keyspace == "" {
		return malformed("a question about expiries needs a keyspace")
	}
	return checkCount("versions", len(r.Versions), MaxNamedKeys)
}
