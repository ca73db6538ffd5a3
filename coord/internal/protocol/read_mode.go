package protocol

import "github.com/pairdb/coordinator/coord"

// Transfer lets a backup or a watch receive the whole version that a Read has found, or pass in a version to import.
type Transfer struct {
	Restored *coord.Version // Restored is the version to import from a backup, or nil.
	// Undecided is set if Restored may never have taken effect. Like a delayed write, Restored then yields to higher
	// ballots.
	Undecided bool
	// Awaited marks a read that a client waits for, such as a watch's. In any ReadMode, such a read settles an expiry,
	// and may write back into the disk space that a full replica keeps free (see reserveFor).
	Awaited bool
	Version coord.Version
	Omitted bool // Omitted is set if Version lacks its value.
	Sent    bool // Sent is set if the read has written the version that it found to a replica, or has run Paxos.
	// Complete is set if the read has tried all replicas, and none has responded with a version above the result.
	Complete bool
	Unheard  []string // Unheard names the replicas of a Complete read that have failed, or were not waited for.
	// Stale is set if a replica that responded to the read still lacks the resulting version (the field Version).
	Stale bool
}

// fillTransfer copies the outcome of the read into r.transfer, when the read responds.
func (r *Read) fillTransfer() {
	t := r.transfer
	t.Version = r.best
	t.Omitted = !r.hasValue
	t.Sent = r.repairs.asked != 0 || r.proposer != nil
	// A read that has run Paxos never reports stale replicas, because hints bring those replicas up to date.
	t.Stale = r.best.Exists() && r.proposer == nil && r.stale() != 0

	// Only a plain read responds without having waited for the replicas beyond its quorum.
	unheard := FirstN(len(r.Targets)) &^ r.asks.tally.yes
	triedAll := r.mode != ModeRead || unheard&^r.asks.tally.no == 0
	t.Complete = triedAll && !r.sawHigherLate
	t.Unheard = nil
	if t.Complete {
		for i := range unheard.all() {
			t.Unheard = append(t.Unheard, r.Targets[i].Node)
		}
	}
}

// restores reports whether the read imports a version from a backup.
func (r *Read) restores() bool { return r.transfer != nil && r.transfer.Restored != nil }

// supersedes reports whether the read imports, from a backup, a change that is later than the change in h.
func (r *Read) supersedes(h *coord.Head) bool {
	if !r.restores() {
		return false
	}
	// A version that may never have taken effect must not replace what was committed under a higher ballot.
	if r.transfer.Undecided {
		return h.Compare(&r.transfer.Restored.Head) < 0
	}
	// Ballots do not order changes, because an old change gets a higher ballot whenever it is proposed again.
	return h.Origin() < r.transfer.Restored.Origin()
}

// ReadMode says whether a read also copies the key to new replicas, repairs all replicas, or imports from a backup.
type ReadMode uint8

const (
	// ModeRead is a plain read.
	ModeRead ReadMode = iota
	// ModeCopy writes the highest version to a quorum of the future replicas, and to every other future replica
	// that responds. From the current replicas, the read needs only a set of responses that intersects every quorum.
	ModeCopy
	// ModeRepair writes the highest version to every replica that responds.
	ModeRepair
	// ModeRestore writes a version from a backup, or a higher version that replicas hold, to a quorum of the
	// replicas and to every other replica that responds.
	ModeRestore
)
