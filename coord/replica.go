package coord

import (
	"cmp"
	"context"
	"io"
	"time"

	"github.com/pairdb/coordinator/ring"
)

// CallKind is what a Call asks of a replica.
type CallKind uint8

const (
	// CallHead returns the version that the replica holds for the key, without
	// its value.
	CallHead CallKind = iota + 1
	// CallRead returns the whole version.
	CallRead
	// CallApply stores a version if it is higher than the one that the
	// replica holds.
	CallApply
	// CallDrop removes the key if the replica holds exactly Version. Dropping
	// a tombstone or an expired version raises Call.LowWaterMark for the keys around
	// it.
	CallDrop
	// CallPrepare promises to reject every ballot below that of Version, and
	// returns the version that the replica holds, with its value if that has at most
	// ShortValueBytes. It fails with a *PreemptedError if the ballot is too low. It includes
	// the effects of all earlier calls for the key.
	CallPrepare
	// CallRelease gives up the ballot of Version. It is a courtesy to others, and
	// has no response that matters.
	CallRelease
)

func (k CallKind) String() string {
	return [...]string{"none", "head", "read", "apply", "drop", "prepare", "release"}[k]
}

// Intent is why a version is applied.
type Intent uint8

const (
	// IntentWrite marks the first sending of a new version. A replica rejects
	// it if its timestamp is too far ahead of the replica's clock (see Admit).
	IntentWrite Intent = iota + 1
	// IntentRepair marks a committed version: a quorum has accepted it. It is
	// never rejected for its timestamp.
	IntentRepair
	// IntentPropose marks every other version: a conditional change, or a version
	// that exists somewhere but may not be committed. A replica rejects it if it
	// has promised a higher ballot. It also marks a new version or ballot that is
	// far ahead only because it must exceed what a replica has reported.
	IntentPropose
)

// Call is one operation on one replica: the request and, once it has finished,
// the response. Its owner fills in the request, passes it to exactly one
// Replica.Do, and must not touch it again until Done is called.
type Call struct {
	Kind     CallKind
	Intent   Intent // for CallApply and CallPrepare
	Keyspace string // of the tenant
	Key      string
	Token    ring.Token    // of the tenant's id and Key
	Epoch    uint64        // of the ring that chose the replica; a replica with a higher one returns a *StaleRingError
	Deadline time.Time     // after this the replica may drop the call, and its response is ignored
	Version  Version       // for CallApply, and without value for CallDrop; the replica must not change its slices. For CallPrepare and CallRelease, its timestamp and writer are the ballot
	Hold     time.Duration // for CallPrepare: how long the replica rejects other ballots as busy. With Priority: how long that lasts
	Priority Priority      // for CallHead and CallRead
	Repeats  bool          // for CallPrepare: the ballot proposes no change, at most the version that it finds
	Owned    bool          // the replica may keep the slices of Version; otherwise it must copy them
	// MaxValue, unless it is 0, lets a replica omit a longer value from its response to CallRead.
	MaxValue int
	// NodeClock is the node's own clock, as received before the version was
	// decided on, and Incarnation is the node's incarnation at that time. The node
	// rejects an apply or drop from another incarnation, or one that is older
	// than MessageLifetime. If Incarnation is 0, neither is checked.
	Incarnation uint64
	NodeClock   time.Duration
	// Generation is the highest generation that is known of the node's disk
	// (see Replica.RaiseGeneration). A node with a lower one fails with an
	// *OlderDiskError.
	Generation uint64
	// Trace is the span of the call, if it is traced.
	Trace TraceContext

	// Held is the version that the replica holds when it responds. After an
	// apply it is at least as great as Version. It has its value only for
	// CallRead, and for CallPrepare if Valued is set. The receiver owns the
	// slices. It is meaningless if Err is set.
	Held    Version
	Valued  bool // for CallPrepare: the value of Held is complete
	Omitted bool // for CallRead: the value is missing, because it exceeds MaxValue
	// Age is set in responses to CallPrepare. It is how long the node has held the newest
	// change of the key, by its own clock (see Heartbeat.Clock). After CallApply it is positive only
	// if the call has changed nothing.
	Age time.Duration
	// LowWaterMark is set in responses to CallHead, CallRead and CallPrepare. A new
	// version must be above it. It is the highest timestamp among the deleted or
	// expired versions that were dropped from the range around the key, and the
	// ballot that is promised for the key.
	LowWaterMark int64
	// Undecided is set in the same responses, unless it would not be above Held. It is at least the
	// timestamp of every earlier ballot that the replica has promised for a change of the key,
	// and that was not released. Such a change may be in flight, or on other replicas.
	Undecided int64
	// OldestPriority is set in the same responses. It is the oldest claim of the key that has not ended.
	OldestPriority Priority
	// Err is why there is no response. It wraps ErrReplicaRejected if the call
	// has had no effect and will have none, and ErrReplicaUnavailable if there
	// may be a response later. It wraps both if the call may be sent again.
	Err error

	// Caller receives the finished call.
	Caller Caller
}

// Caller receives finished calls.
type Caller interface {
	// Done is called exactly once for each call, from any goroutine, and
	// possibly before Replica.Do has returned. It must not block.
	Done(*Call)
}

// Finish sets the call's error and passes the call to its caller.
func (c *Call) Finish(err error) {
	c.Err = err
	c.Caller.Done(c)
}

// Replica is a storage node. For each key it keeps the highest version that
// it was given (see Admit). The update is atomic, and durable before the node
// responds. All methods are safe for concurrent use.
type Replica interface {
	KeyServer
	NodeReporter
	Scanner
	NodeMaintainer
	// Closer finishes all calls in flight with ErrReplicaUnavailable. No method may be called after Close.
	io.Closer
}

// KeyServer is the role of a storage node that reads and writes single keys.
type KeyServer interface {
	// Do starts a call and returns at once. The call finishes exactly once:
	// with a response, or with an error no later than shortly after its
	// deadline. If too many calls are waiting, it finishes at once with
	// ErrReplicaRejected. Calls may finish in any order.
	Do(*Call)
	// Unavailable returns why a call would fail now, or nil if it might
	// succeed. It does not ask the node. If there is no connection, it makes
	// the replica connect at once.
	Unavailable() error
}

// NodeReporter is the role of a storage node that reports on the node itself.
type NodeReporter interface {
	// Heartbeat returns what the node has reported last. An idle node reports at
	// least every MessageLifetime / 4.
	Heartbeat() Heartbeat
	// Describe asks the node for its identity and how full it is.
	Describe(context.Context) (NodeDescription, error)
	// Sizes returns how many bytes the keys and values in each keyspace have,
	// without tombstones and internal keys. A value stops counting within seconds after it has
	// expired by the node's wall clock. It accepts at most MaxSizes keyspaces. It fails with
	// ErrReplicaUnavailable while the node still counts, after its start.
	Sizes(ctx context.Context, keyspaces []string) ([]int64, error)
}

// Scanner is the role of a storage node that reads many keys at once.
type Scanner interface {
	// Scan lists keys in the order of Position.
	Scan(context.Context, ScanRequest) (ScanPage, error)
	// Checksums returns checksums of what the node holds in spans, so that nodes
	// can be compared without listing their keys. A replica limits its work: it
	// may respond for the first spans only, but for at least one.
	Checksums(context.Context, ChecksumRequest) ([]SpanChecksums, error)
	// Changes returns which keys of a keyspace have changed after a position, in
	// the order of their changes. The replica remembers the changes of a keyspace from
	// the first call on. It fails with ErrChangesForgotten if it does not
	// remember all changes since the position.
	Changes(context.Context, ChangesRequest) (ChangesPage, error)
}

// NodeMaintainer is the role of a storage node that serves the background work of coordinators.
type NodeMaintainer interface {
	// Catalog changes and reads the node's copy of the catalog. A call of any other kind
	// with a higher epoch makes the node adopt that epoch, but without the topology.
	Catalog(context.Context, CatalogRequest) (CatalogResponse, error)
	// LowWaterMarks raises the low-water marks (see Call.LowWaterMark) of ranges to at least the
	// given timestamps, durably before it returns. It returns the low-water marks of
	// all ranges that have one, in order. Each is reported as at least the highest
	// ballot that was promised for any key before the epoch. Epoch is the same as in ScanRequest.
	// Generation is the same as in Call. The replica does not keep raise, and
	// the caller owns the result.
	LowWaterMarks(ctx context.Context, epoch, generation uint64, raise []LowWaterMark) ([]LowWaterMark, error)
	// DropExpiredValues drops the bytes of values that expired before a time, in nanoseconds since 1970,
	// and also by the node's wall clock. Their heads stay, marked Head.Stripped. Checksums,
	// ages and change logs stay the same. A replica limits its work, and reports whether
	// more is left.
	DropExpiredValues(ctx context.Context, before int64) (more bool, err error)
	// DropDamaged deletes the keys in the damaged spans (see NodeDescription.Damaged) that lie
	// within the given ones, so that they can be written again. Promises and low-water marks
	// stay. The epoch must not be 0, and is checked as in ScanRequest.
	DropDamaged(ctx context.Context, epoch uint64, spans []ring.Span) error
	// RaiseGeneration raises the generation of the node's disk, and returns it once it
	// is durable. It stays the same if nothing has changed on the disk since it
	// was raised last. So a copy of the disk that lacks something from before
	// the call has a lower generation. The result is at least least. Known is
	// checked like Call.Generation.
	RaiseGeneration(ctx context.Context, known, least uint64) (generation uint64, err error)
	// Wipe deletes everything on the node's disk and gives the disk a new
	// UUID, in one step, if the disk's generation is below the given one. It
	// reports whether the disk has this UUID now.
	Wipe(ctx context.Context, below uint64, uuid string) (bool, error)
}

// LostCommitChecker is implemented by a storage node that can outlive its connections.
type LostCommitChecker interface {
	// CheckLostCommits tells the node the highest Heartbeat.Synced that it has reported to the caller
	// from the disk with a UUID. If it has lost that commit, the generation of the disk is 0
	// from now on, which makes it an older copy. It does not wait for the disk.
	CheckLostCommits(uuid string, synced uint64)
}

// MaxDamagedSpans is the maximum length of NodeDescription.Damaged.
const MaxDamagedSpans = 64

// MaxSizes is the maximum number of keyspaces in a call of Replica.Sizes.
const MaxSizes = 1000

// Heartbeat is what a storage node reports about itself with every response.
type Heartbeat struct {
	// Incarnation differs between any two starts of the node. It is 0 before
	// the first heartbeat.
	Incarnation uint64
	// Clock is the node's own clock: its accumulated running time. It never goes back
	// within an incarnation. It does not count downtime, and a crash loses a few seconds,
	// so an age by this clock is never too high.
	Clock time.Duration
	// Wall is the node's wall clock at the same moment, and At is that moment on
	// the clock of this process, with its monotonic part.
	Wall, At time.Time
	// Synced identifies the newest commit that the node has synced, or is 0. It includes
	// every write that the node has acknowledged. A connection keeps the highest (see CheckLostCommits).
	Synced uint64
	// Degraded is set while the node's description has Damaged or Stalled.
	Degraded bool
}

// WallAt returns the node's wall clock at a moment of this process.
func (h *Heartbeat) WallAt(now time.Time) time.Time { return h.Wall.Add(now.Sub(h.At)) }

// DefaultMaxClockOffset is how far ahead of a replica's clock a new version's
// timestamp may be. A higher offset is treated as the sign of a broken clock.
const DefaultMaxClockOffset = time.Minute

// MessageLifetime is how long a mutation may take to reach a node. A later one
// is rejected, because it might bring back a value that was deleted and
// collected in the meantime.
const MessageLifetime = time.Minute

// NodeDescription is a storage node's description of itself.
type NodeDescription struct {
	ID               string
	UUID             string // created with the data directory, so a replaced disk has another one
	Version          string // of its software
	Supports         ClusterVersions
	Keys             int64 // estimated, including tombstones
	Bytes            int64 // estimated size of the keys and their values
	DiskUsedFraction float64
	Generation       uint64 // of its disk, see Replica.RaiseGeneration
	Epoch            uint64 // the highest that the node knows
	Cluster          string // id of the cluster that the node belongs to; empty while it has no keys and no tenant records
	// Damaged are the tokens of which the node cannot read everything, sorted and disjoint.
	// Calls that need the damaged blocks fail with ErrCorrupt.
	Damaged []ring.Span
	Stalled time.Duration // how long a commit has been waiting for a frozen disk, or 0
	// LostGeneration is the generation that the disk had when the node learnt that it lacks
	// acknowledged writes (see CheckLostCommits), or 0. It counts as known until the disk is cleared
	// or accepted, because coordinators and the metadata store can forget theirs.
	LostGeneration uint64
}

// Position is a place in a replica's key order, which is by token, then
// keyspace, then key.
type Position struct {
	Token    ring.Token `json:"token"`
	Keyspace string     `json:"keyspace"`
	Key      string     `json:"key"`
}

// Compare orders positions in the way replicas store them.
func (p Position) Compare(q Position) int {
	return cmp.Or(cmp.Compare(p.Token, q.Token), cmp.Compare(p.Keyspace, q.Keyspace), cmp.Compare(p.Key, q.Key))
}

// ScanRequest asks for the keys in a span of tokens, after a position.
type ScanRequest struct {
	// Epoch is the epoch of the caller's ring, or 0 to skip the check. A page
	// at an epoch includes the effects of all calls with lower epochs, and no
	// such call takes effect after it.
	Epoch      uint64
	Generation uint64 // the same as in Call
	Span       ring.Span
	Keyspace   string    // empty: all
	Prefix     string    // of the keys
	After      *Position // nil: from the start of the span
	// DeadFor limits the scan, unless it is 0, to tombstones and expired
	// versions that the node has held for at least this long, by its own clock.
	// The version's timestamp must also be before the node's wall clock. Leases
	// that have run out are listed too, however recently. So are all locked versions, and
	// transaction records that the node has held for this long or for RecordLifetime.
	DeadFor time.Duration
	// Since limits the scan, unless it is zero, to versions that the node has
	// stored after this moment. With Unchanged, the scan lists the others too,
	// and marks them.
	Since     Moment
	Unchanged bool
	Limit     int // maximum number of keys, 1 to MaxScanPage
	// ValueBytes, unless it is 0, includes values of up to ShortValueBytes, except those of unchanged
	// versions. The page ends once they have this size together.
	ValueBytes int
}

// Moment is a reading of a storage node's own clock in one of its incarnations.
type Moment struct {
	Incarnation uint64
	Clock       time.Duration
}

// After reports whether m is later than o, a moment of the same node.
func (m Moment) After(o Moment) bool {
	return m.Incarnation > o.Incarnation || m.Incarnation == o.Incarnation && m.Clock > o.Clock
}

// MaxScanPage is the maximum number of keys in one page of a scan.
const MaxScanPage = 10_000

// ScanPage is a part of a scan, in order.
type ScanPage struct {
	Items []ScanItem
	// Next is the position after which the scan continues, or nil at its end.
	// It may be beyond the last item. A page can even be empty before the end,
	// because a replica limits the work for a page, not only its size.
	Next *Position
	// At is when the node had last stored something as the scan began. Every
	// call since then sees all versions that the node stored up to this moment.
	At Moment
	// OldestUnlisted is set with ScanRequest.DeadFor. It is the highest ScanItem.Dead
	// among the records that the page has passed over.
	OldestUnlisted time.Duration
}

// ScanItem is one key that a replica holds. It may be a tombstone.
type ScanItem struct {
	Position  Position
	Head      Head
	Value     []byte
	Valued    bool // Value is complete; see ScanRequest.ValueBytes
	Unchanged bool // the node has not stored it after ScanRequest.Since
	// Dead is set with ScanRequest.DeadFor. It is how long the node has held the record as
	// a tombstone, an expired value or a lease that has run out.
	Dead time.Duration
	// Lease is set if the record is a lease that was not released.
	Lease *LeaseState
}

// ChecksumRequest asks for the checksums of spans.
type ChecksumRequest struct {
	Epoch    uint64      // the same as in ScanRequest
	Spans    []ring.Span // at most MaxChecksumSpans
	Keyspace string      // of one tenant; empty: all
}

// MaxChecksumSpans is the maximum number of spans in a ChecksumRequest.
const MaxChecksumSpans = 4096

// SpanChecksums contains the checksum of each keyspace in a span, sorted by keyspace.
// Keyspaces without keys are omitted.
type SpanChecksums []KeyspaceChecksum

// KeyspaceChecksum is the checksum of a keyspace. Nodes with the same versions of the
// same keys have the same checksum. Nodes that differ have different
// checksums, except with a probability of 2^-64.
type KeyspaceChecksum struct {
	Keyspace string
	Keys     int64
	Checksum uint64 // exclusive or of VersionChecksum for all keys
}

// LowWaterMark is the low-water mark of one range (see Call.LowWaterMark and RangeOf).
type LowWaterMark struct {
	Range     uint16 // below 1 << RangeBits
	Timestamp int64  // above 0
}
