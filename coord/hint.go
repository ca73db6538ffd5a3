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
	// Committed is set if a quorum has accepted the version. A Paxos promise may make the replica reject any other hint.
	Committed bool
	// Since is when the missed write began. The hint's lifetime counts from then.
	Since time.Time
}

// Size returns the number of bytes that the hint counts towards the limits of a store.
func (h *Hint) Size() int64 {
	return int64(len(h.Node) + len(h.Keyspace) + len(h.Key) + len(h.Version.Value) + hintOverhead)
}

// hintOverhead is the approximate size of a hint without strings and value.
const hintOverhead = 128

// RangeBits divides the ring into equal ranges, by which collected tombstones (LowWaterMark) and lost hints are
// tracked. A range contains all tokens with the same first RangeBits bits.
const RangeBits = 12

// RangeOf returns the number of the range that contains a token.
func RangeOf(t ring.Token) uint16 { return uint16(t >> (64 - RangeBits)) }

// HintBacklog is what a storage node has missed: hints to be replayed, and dirty ranges. A range is dirty if hints
// for the range were lost, so that the range's replicas must be compared.
type HintBacklog struct {
	Node        string
	Hints       int64
	Bytes       int64     // Bytes is the total size of the node's hints (see Hint.Size).
	Oldest      time.Time // Oldest is the earliest Hint.Since, or zero without hints.
	DirtyRanges int
}

// Hints stores hints for all coordinators. All methods are safe for concurrent use, and return when the context
// ends. An error wraps ErrMetadataUnavailable if the store did not respond.
type Hints interface {
	// PutHints atomically stores the hints that a coordinator has made. Of two hints for the same node, tenant and
	// key, the store keeps the higher version. A hint that exceeds the store's limits of count, bytes or key size is
	// not stored; the same transaction marks the hint's range for repair instead (see MarkDirty).
	PutHints(ctx context.Context, coordinator string, hints []Hint) error
	// Hints lists hints for node after a position, in the order of Position. The list has the hints that coordinator
	// wrote, and the hints that any coordinator stored before orphanedBefore, whose writer may be gone.
	// The list ends after limit hints, or once the total size exceeds maxBytes.
	Hints(ctx context.Context, node, coordinator string, orphanedBefore time.Time, after *Position, limit int, maxBytes int64) ([]Hint, error)
	// DropHints removes the given hints. A stored hint with a higher version stays.
	DropHints(ctx context.Context, hints []Hint) error
	// ExpireHints removes at most limit hints whose Since is before a time, and marks the ranges of the hints for
	// repair (see MarkDirty). The result is the number of hints removed.
	ExpireHints(ctx context.Context, before time.Time, limit int) (int, error)
	// MarkDirty records that hints for node were lost in these ranges (see RangeOf), so that the ranges need a repair.
	MarkDirty(ctx context.Context, node string, ranges []uint16) error
	// DirtyRanges lists, in order, the ranges in which hints for node were lost.
	DirtyRanges(ctx context.Context, node string) ([]uint16, error)
	// MarkClean undoes MarkDirty for ranges that have been repaired on node.
	MarkClean(ctx context.Context, node string, ranges []uint16) error
	// Backlogs lists the backlog of each node that has hints, or ranges whose hints were lost, sorted by node.
	Backlogs(ctx context.Context) ([]HintBacklog, error)
}

// DefaultHintLifetime is how long a hint is kept, counted from Hint.Since.
const DefaultHintLifetime = 24 * time.Hour
