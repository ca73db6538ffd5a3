package coord

import (
	"context"
	"time"

	"github.com/pairdb/coordinator/ring"
)

// Hint is a version that one of its key's replicas has missed. It is not an
// acknowledgement. It only helps that replica to catch up.
type Hint struct {
	Node     string // id of the storage node that missed it
	Keyspace string
	Key      string
	Token    ring.Token // of Tenant and Key
	Version  Version
	// Committed is set if a quorum has accepted the version. Otherwise the node may
	// reject it because of a later change.
	Committed bool
	Since     time.Time // when the write began; the hint's lifetime starts then
}

// Size returns the number of bytes that the hint counts for.
func (h *Hint) Size() int64 {
	return int64(len(h.Node) + len(h.Keyspace) + len(h.Key) + len(h.Version.Value) + hintOverhead)
}

// hintOverhead is the approximate size of a hint without its strings and
// value.
const hintOverhead = 128

// RangeBits sets the size of a dirty range: it contains all tokens with
// the same first RangeBits bits.
const RangeBits = 12

// RangeOf returns the number of the range that contains a token.
func RangeOf(t ring.Token) uint16 { return uint16(t >> (64 - RangeBits)) }

// HintBacklog is what a storage node has missed: hints to be replayed, and ranges whose
// hints were lost, so that its replicas must be compared.
type HintBacklog struct {
	Node        string
	Hints       int64
	Bytes       int64     // of the hints, by Hint.Size
	Oldest      time.Time // the earliest Since of the hints; zero if there are none
	DirtyRanges int
}

// Hints stores hints for all coordinators. Methods are safe for concurrent use
// and return when their context ends. They wrap ErrMetadataUnavailable if the
// store did not respond.
type Hints interface {
	// PutHints stores a group of hints, all or none. Of two hints for the same
	// node, tenant and key, it keeps the one with the higher version. Hints
	// that exceed the store's limits of count, bytes or key size are not stored.
	// Their ranges are marked as dirty for the node in the same transaction.
	// Coordinator is the id of the writer.
	PutHints(ctx context.Context, coordinator string, hints []Hint) error
	// Hints lists hints for node in order of position, starting after a
	// position. It returns those that coordinator wrote, and those of any
	// writer that were stored before orphanedBefore, because their writer may
	// be gone. It returns at most limit hints, and stops once their size
	// exceeds maxBytes.
	Hints(ctx context.Context, node, coordinator string, orphanedBefore time.Time, after *Position, limit int, maxBytes int64) ([]Hint, error)
	// DropHints removes hints, except those that were replaced by a higher
	// version.
	DropHints(ctx context.Context, hints []Hint) error
	// ExpireHints removes at most limit hints whose Since is before a time,
	// and marks their ranges as dirty. It returns the number of hints removed.
	ExpireHints(ctx context.Context, before time.Time, limit int) (int, error)
	// MarkDirty marks ranges as dirty for node.
	MarkDirty(ctx context.Context, node string, ranges []uint16) error
	// DirtyRanges lists the ranges that are dirty for node, in order.
	DirtyRanges(ctx context.Context, node string) ([]uint16, error)
	// MarkClean removes the marks of ranges that are no longer dirty for node.
	MarkClean(ctx context.Context, node string, ranges []uint16) error
	// Backlogs lists the backlogs, sorted by node. Nodes without
	// one are omitted.
	Backlogs(ctx context.Context) ([]HintBacklog, error)
}

// DefaultHintLifetime is how long a hint is kept, counted from the start of
// its write.
const DefaultHintLifetime = 24 * time.Hour
