package coord

import (
	"context"
	"time"

	"github.com/pairdb/coordinator/ring"
)

// Hint is a version that a replica has missed, kept for hinted handoff. A hint never counts towards a quorum.
type Hint struct {
	Node     string // Node is the id of the storage node that missed the version.
	Keyspace string
	Key      string
	Token    ring.Token // Token is the hash of the tenant's id and Key.
	Version  Version
	// Committed is set if a quorum has accepted the version.
	// A Paxos promise may make the replica reject any other hint.
	Committed bool
	// Since is when the missed write began. The hint's lifetime counts from then.
	Since time.Time
}

// Size returns the number of bytes that the hint counts towards the limit of a coordinator's memory.
func (h *Hint) Size() int64 {
	return int64(len(h.Node) + len(h.Keyspace) + len(h.Key) + len(h.Version.Value) + hintOverhead)
}

// hintOverhead is the approximate size of a hint without strings and value.
const hintOverhead = 128

// RangeBits divides the ring into equal ranges, by which collected tombstones (LowWaterMark) and missed writes are
// tracked. A range contains all tokens with the same first RangeBits bits.
const RangeBits = 12

// RangeOf returns the number of the range that contains a token.
func RangeOf(t ring.Token) uint16 { return uint16(t >> (64 - RangeBits)) }

// HintBacklog is what a storage node has missed: hints to be replayed, and dirty ranges. A range is dirty from
// a missed write until its replicas have been compared.
type HintBacklog struct {
	Node        string
	Hints       int64
	Bytes       int64     // Bytes is the total size of the node's hints (see Hint.Size).
	Oldest      time.Time // Oldest is the earliest Hint.Since, or zero without hints.
	DirtyRanges int
}

// BacklogStore keeps the dirty ranges for all coordinators. All methods are safe for concurrent use, and return when
// the context ends. An error wraps ErrMetadataUnavailable if the store did not respond.
type BacklogStore interface {
	// MarkDirty records that node has missed writes in these ranges (see RangeOf).
	MarkDirty(ctx context.Context, node string, ranges []uint16) error
	// DirtyRanges lists, in order, the dirty ranges of node.
	DirtyRanges(ctx context.Context, node string) ([]uint16, error)
	// MarkClean undoes MarkDirty for ranges that have been repaired on node.
	MarkClean(ctx context.Context, node string, ranges []uint16) error
	// Backlogs lists each node that has dirty ranges, sorted by node. Hints, Bytes and Oldest are zero.
	Backlogs(ctx context.Context) ([]HintBacklog, error)
}

// DefaultHintLifetime is how long a hint is kept, counted from Hint.Since.
const DefaultHintLifetime = 24 * time.Hour
