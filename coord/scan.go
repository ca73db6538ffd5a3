package coord

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/pairdb/coordinator/ring"
)

// ScanRequest asks for a page of all that a node holds in a span of tokens, so that replicas can be compared or copied.
// The other requests for pages refer to its fields.
type ScanRequest struct {
	returns[ScanPage]
	Span     ring.Span
	Keyspace string // An empty Keyspace selects all keyspaces.
	// Tokens, unless empty, lets a scan of one Keyspace leave out the keys at all other tokens.
	// There are at most MaxScanPage tokens, in ascending order.
	Tokens []ring.Token

	After *Position // A nil After starts at the beginning.
	Limit int       // Limit is the maximum number of keys, from 1 to MaxScanPage.
	// A nonzero ValueBytes makes the page include values of up to ShortValueBytes.
	// The page ends once these values add up to ValueBytes, even if ValueFilter leaves them out.
	ValueBytes  int
	ValueFilter ValueFilter // ValueFilter lets the page leave out values that another replica can supply.
}

// Check implements NodeRequest.
func (r ScanRequest) Check() error {
	for i := 1; i < len(r.Tokens); i++ {
		if r.Tokens[i] <= r.Tokens[i-1] {
			return malformed("the tokens of a scan are not in ascending order")
		}
	}
	return cmp.Or(checkCount("tokens", len(r.Tokens), MaxScanPage), checkLimit(r.Limit))
}

// checkLimit rejects a request for no items, or for too many.
func checkLimit(limit int) error {
	if limit < 1 || limit > MaxScanPage {
		return malformed("limit is %d, want 1 to %d", limit, MaxScanPage)
	}
	return nil
}

// ListRequest asks for a page of a keyspace's keys, with its tombstones. A listing by name costs only as much as its
// result, or fails with ErrIndexIncomplete. It leaves out placeholders (see IsPlaceholder).
// Fields without a comment mean the same as in ScanRequest.
type ListRequest struct {
	returns[ScanPage]
	Keyspace string // Keyspace is required.
	// ForClient marks a listing that serves a request of the keyspace's tenant. Such listings wait for a scan slot in
	// their keyspace's queue. All other calls for pages are background work, which shares one queue.
	ForClient bool

	Order Order     // Order is the order of the items.
	Span  ring.Span // Span limits a listing by token.
	// Start and End limit a listing by name. Start is the lowest key to list, and End the key above the highest.
	// An empty End means no limit.
	Start, End string
	Prefix     string   // Prefix limits the listing to keys with this prefix.
	Skip       Prefixes // Skip has the prefixes of keys that are not listed.

	// Brief asks a listing by name only for what a client needs: the items have a Size, and may lack everything but
	// Position, Value, EndsFolder, Decided, and a Head without its Clock and with only the newest of its Updates.
	Brief bool
	// Delimiter lets a brief listing leave out the rest of a folder (see Folder) after the folder's first live key.
	Delimiter string
	// Digest lets a brief listing respond with ScanPage.Digest and ScanPage.Summary instead of its items.
	Digest bool
	// SkipsGaps lets a brief listing leave out the names in the node's gaps (see HideRequest).
	SkipsGaps bool
	// Keys, unless empty, limits a brief listing by name to these keys, which are sorted by name and have their tokens.
	// The items keep their Clock, and the listing needs no index.
	Keys []Position
	// A nonzero LookBack asks a listing by name for ScanPage.Quiet, as far as that is about so long or shorter.
	LookBack time.Duration

	After       *Position
	Limit       int
	MaxVisited  int // A nonzero MaxVisited ends the page once ScanPage.Visited has reached it.
	ValueBytes  int // A listing by name may also leave out a value that is replaced meanwhile.
	ValueFilter ValueFilter
}

// Check implements NodeRequest.
func (r ListRequest) Check() error {
	if r.Keyspace == "" || r.Order > ByNameReversed {
		return malformed("a listing needs a keyspace and an order")
	}
	return cmp.Or(checkLimit(r.Limit), checkNamedKeys(r.Keys))
}

// ClaimRangeRequest is a listing by name that also claims the range of names up to the end of its page.
type ClaimRangeRequest struct {
	ListRequest
	Claim Claim
}

// Check implements NodeRequest.
func (r ClaimRangeRequest) Check() error {
	if !r.Claim.Valid() || r.Order == ByToken {
		return malformed("a claim needs a transaction, a duration and an order by name")
	}
	return r.ListRequest.Check()
}

// EndClaimsRequest ends a transaction's claims of ranges in a keyspace, even those that arrive later.
type EndClaimsRequest struct {
	returns[Done]
	Keyspace    string
	Transaction Since
}

// Prefixes is a set of prefixes of keys, in any order.
type Prefixes []string

// Match reports whether a key begins with one of the prefixes.
func (p Prefixes) Match(key string) bool {
	return slices.ContainsFunc(p, func(prefix string) bool { return strings.HasPrefix(key, prefix) })
}

// Claim gives a transaction the exclusive Priority on a range of names, so that requests which began later wait.
type Claim struct {
	Transaction Since         // Transaction is when the transaction began, and is not 0.
	For         time.Duration // For is how long the claim lasts, and is positive.
}

// Valid reports whether the claim has a transaction and a duration.
func (c Claim) Valid() bool { return c.Transaction != 0 && c.For > 0 }

// GarbageRequest asks for a page of the candidates for garbage collection, in the order of tokens:
//   - tombstones and expired versions that the node has held for at least DeadFor by Heartbeat.Clock, and whose
//     timestamps are before the node's wall clock,
//   - all leases that have run out, and all locked versions,
//   - younger placeholders (see IsPlaceholder), unless a snapshot may hold an earlier version of their key,
//   - transaction records that the node has held for DeadFor or for RecordLifetime.
//
// A node may leave out a tombstone or receipt until its timestamp is old enough by the wall clock too.
// Fields without a comment mean the same as in ScanRequest.
type GarbageRequest struct {
	returns[ScanPage]
	Span ring.Span
	// Keyspace and Prefix narrow the search, and may be empty. With a Keyspace the node reads all its records in
	// Span, which suits only a narrow span.
	Keyspace, Prefix string

	DeadFor time.Duration // DeadFor is the grace period of tombstones and expired versions, and is not 0.
	// A nonzero ReceiptTTL adds to the candidates the versions that end by age (see EndsByAge), and that the node has
	// held for at least ReceiptTTL.
	ReceiptTTL time.Duration

	After *Position
	Limit int
}

// Check implements NodeRequest.
func (r GarbageRequest) Check() error {
	if r.DeadFor == 0 {
		return malformed("a search for garbage needs a grace period")
	}
	return checkLimit(r.Limit)
}

// JournalRequest asks for recent changes that a node still remembers, in any order, and reads nothing from the disk.
// It fails with ErrIndexIncomplete while the node cannot look up keys by their tokens (see ScanRequest.Tokens).
type JournalRequest struct {
	returns[[]JournalEntry]
	Span     ring.Span
	Keyspace string // Keyspace is required.
	Limit    int    // Limit is the maximum number of entries, from 1 to MaxScanPage.
}

// Check implements NodeRequest.
func (r JournalRequest) Check() error { return checkLimit(r.Limit) }

// IncarnationRequest asks which run of the node this is, and so shows whether it has restarted since a ScanPage.At.
// Replica.Heartbeat could be from an earlier run.
type IncarnationRequest struct{ returns[uint64] }

// JournalEntry is a node's latest change at a token. It only suggests where replicas differ, and proves nothing.
type JournalEntry struct {
	Token    ring.Token
	Checksum uint32        // Checksum is the lower half of the VersionChecksum.
	Age      time.Duration // Age is the node's running time since the change.
}

// Position is a place in a replica's key order, which is by token, then keyspace, then key.
type Position struct {
	Token    ring.Token `json:"token"`
	Keyspace string     `json:"keyspace"`
	Key      string     `json:"key"`
}

// Compare orders positions by token, keyspace and key.
func (p Position) Compare(q Position) int {
	return cmp.Or(cmp.Compare(p.Token, q.Token), cmp.Compare(p.Keyspace, q.Keyspace), cmp.Compare(p.Key, q.Key))
}

// Order is the order of a scan or a listing.
type Order uint8

const (
	// ByToken is the order of Position.Compare, in which replicas store keys.
	ByToken Order = iota
	// ByName is the ascending order of the keys' bytes, within one keyspace.
	ByName
	// ByNameReversed is ByName from the end.
	ByNameReversed
)

// Compare returns a negative number if p comes before q in this order, and 0 if both are the same.
func (o Order) Compare(p, q Position) int {
	switch o {
	case ByName:
		return cmp.Compare(p.Key, q.Key)
	case ByNameReversed:
		return cmp.Compare(q.Key, p.Key)
	}
	return p.Compare(q)
}

// ValueFilter selects the values that a page of a scan includes.
type ValueFilter uint8

const (
	// AllValues selects every value of up to ShortValueBytes.
	AllValues ValueFilter = iota
	// CheapValues selects the values that need no further read of the disk, as long as they are few or very short.
	CheapValues
	// NoValues selects none.
	NoValues
)

// MaxScanPage is the maximum number of keys in one page.
const MaxScanPage = 10_000

// ScanPage is a part of the keys that a call asks for, in order.
type ScanPage struct {
	Items []ScanItem
	// Digest stands for Items, which is then empty (see ListRequest.Digest). Digest is 0 if Items is complete.
	Digest Digest
	// Summary describes the items for which Digest stands.
	Summary Summary
	// Next is the position after which the next page begins, or nil at the end. A replica limits the work for a page,
	// so Next may be beyond the last item, and a page may be empty before the end.
	Next *Position
	// At is the moment of the node's last write before the page was read. Every later call sees all versions that the
	// node had stored by that moment.
	At Moment
	// Quiet is for how long, at least, the rows up to Next had not changed when the walk ended (see LookBack).
	Quiet time.Duration
	// NewestGap is when the newest of the gaps grew that the page has skipped, or zero if it has skipped none.
	NewestGap Moment
	// OldestUnlisted is the age of the oldest tombstone or expired value that was too young for a GarbageRequest.
	OldestUnlisted time.Duration
	// Visited is how many names of the request's keyspace the node has looked at, listed or not.
	// A GarbageRequest without a keyspace counts the records of all keyspaces.
	Visited int
	// ReadBytes is the size of the records that the node has visited in the order of tokens.
	ReadBytes int64

	// Opaque has all opaque keys under the prefix of an IndexRequest, also beside a Digest. If there are more than
	// MaxOpaqueKeys, the page has only that many and nothing else, and MoreOpaque is set.
	Opaque     []OpaqueKey
	MoreOpaque bool
	// HasMarks is set if the index of an IndexRequest has marked a key of the prefix (see term.Entries).
	HasMarks bool
}

// Digest is a hash of the items of a brief listing, without their values. If two nodes have the same Digest, either
// page would give the same listing, except with a probability of about 2^-64. A page without items has the Digest 0.
type Digest uint64

// With returns the digest of a page that has one more item.
func (d Digest) With(item *ScanItem) Digest {
	// Nodes with the same version can still differ in these flags.
	var flags uint64
	for _, set := range [...]bool{item.Head.Stripped, item.Decided, item.EndsFolder} {
		flags <<= 1
		if set {
			flags |= 1
		}
	}
	sum := sumMix(uint64(d), VersionChecksum(item.Position.Key, &item.Head))
	return Digest(sumMix(sum, flags))
}

// Sum returns the digest of the page, whether it has its items or only their Digest.
func (p *ScanPage) Sum() Digest {
	sum := p.Digest
	for i := range p.Items {
		sum = sum.With(&p.Items[i])
	}
	return sum
}

// Summary is all that a count needs to know of some items. The zero Summary has none.
type Summary struct {
	Items int
	// FirstEnd is the earliest Head.Expires of the items, or 0 if none has an expiry. An item that is locked, or has no
	// value, counts as one that has expired long ago.
	FirstEnd int64
}

// Add includes an item with a version.
func (s *Summary) Add(h *Head) {
	s.Items++
	end := h.Expires
	if h.Lock != nil || !h.HasValue() {
		end = 1
	}
	if end != 0 && (s.FirstEnd == 0 || end < s.FirstEnd) {
		s.FirstEnd = end
	}
}

// ScanItem is one key that a replica holds, possibly as a tombstone.
type ScanItem struct {
	Size       int32 // Size is the length of the stored value in bytes, if Sized is set (see ListRequest.Brief).
	Sized      bool
	EndsFolder bool // EndsFolder is set if the node may have left out the further keys of this key's folder.

	Position Position
	Head     Head
	Value    []byte
	Valued   bool // Valued is set if Value is included (see ScanRequest.ValueBytes).
	// Dead is how long the node has held the record as a tombstone, an expired value or a lease that has run out.
	// Only a GarbageRequest sets Dead.
	Dead time.Duration
	// Decided is set for a value with an expiry, in a listing, if a read would report no Call.Undecided.
	Decided bool
	// Lease is set if the key stores a lease that was not released.
	Lease *LeaseState
}
