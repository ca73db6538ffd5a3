package protocol

import "github.com/pairdb/coordinator/coord"

// Transfer carries a version from or to a read: the version to restore, or the
// version that it found.
type Transfer struct {
	Restored *coord.Version // nil for an export
	Version  coord.Version
	Sent     bool // to at least one replica
	Complete bool // all replicas have responded, and none with a higher version
	// Stale is set if a replica that has responded still lacks the version. A read succeeds
	// with a quorum.
	Stale bool
}

// fillTransfer records the outcome of a read that responds.
func (r *Read) fillTransfer() {
	t := r.transfer
	t.Version, t.Sent = r.best, r.repairs.asked != 0 || r.proposer != nil
	t.Complete = r.asks.tally.yes == FirstN(len(r.Targets)) && !r.passedOver
	// A proposer leaves hints for the replicas that it misses.
	t.Stale = r.best.Exists() && r.proposer == nil && r.stale() != 0
}

// restores reports whether the read restores a version.
func (r *Read) restores() bool { return r.transfer != nil && r.transfer.Restored != nil }

// supersedes reports whether the read restores a later change than that of a version.
func (r *Read) supersedes(h *coord.Head) bool {
	return r.restores() && h.Origin() < r.transfer.Restored.Origin()
}

// ReadMode is an additional purpose of a read.
type ReadMode uint8

const (
	// ModeRead is a plain read.
	ModeRead ReadMode = iota
	// ModeCopy writes the highest version to a quorum of the future
	// replicas, and to all others of them that respond. From the current
	// replicas it needs only enough responses that every quorum includes one of
	// them.
	ModeCopy
	// ModeRepair writes the highest version to every replica that responds.
	ModeRepair
	// ModeRestore writes a version from a backup, or a higher one that
	// replicas hold, to a quorum of the replicas and to all others that
	// respond.
	ModeRestore
)
