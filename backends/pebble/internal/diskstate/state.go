// Package diskstate holds the numbers by which coordinators recognise that a data directory has lost writes.
//
// The generation exposes an older copy of the directory. Only coordinators raise the generation, after comparing
// the generation with the known value. If the node raised the generation, an older copy could catch up.
//
// The synced position exposes a lost end of the write-ahead log. The node numbers the synced commits, and
// coordinators tell the node the highest position that they have seen (see coord.LostCommitChecker).
//
// The transitions are pure methods of State. Disk holds the current State.
package diskstate

import "github.com/pairdb/coordinator/coord"

// State is what a node knows about the data directory.
type State struct {
	UUID           string // UUID changes when the directory is wiped.
	Generation     uint64
	LostGeneration uint64 // LostGeneration is the generation at which commits were found missing, or 0.
	Synced         uint64 // Synced is the position of the newest synced commit.

	// The remaining fields are not stored. The positions between resumed and first belong to no commit on this disk.
	resumed uint64 // resumed is the value of Synced when the node started or the disk was last accepted.
	first   uint64 // first is the lowest position that this incarnation assigns.
	missed  uint64 // missed is the highest lost position that a coordinator has reported.
}

// Lacks reports whether the disk has lost the commit at a position.
func (s State) Lacks(position uint64) bool {
	return position > s.resumed && (position < s.first || position > s.Synced)
}

// Raise returns the state after coord.Replica.RaiseGeneration. Changed says whether the database has changed since
// the generation was last raised. A minGeneration above 0 accepts the disk, whatever the disk has lost.
func (s State) Raise(expected, minGeneration uint64, changed bool) (State, error) {
	if minGeneration == 0 {
		expected = max(expected, s.LostGeneration)
	}
	if err := coord.CheckGeneration(s.Generation, expected); err != nil || s.Generation >= max(minGeneration, 1) && !changed {
		return s, err
	}
	s.Generation = max(s.Generation+1, minGeneration)
	if minGeneration > 0 {
		s.Synced = max(s.Synced, s.first, s.missed)
		s.resumed, s.LostGeneration = s.Synced, 0
	}
	return s, nil
}

// Lose returns the state of a disk that has lost commits. Former is the generation that Disk.Suspend returned.
// The generation may have been raised again since then.
func (s State) Lose(former uint64) State {
	s.Generation, s.LostGeneration = 0, max(s.LostGeneration, former, s.Generation)
	return s
}

// Wipe returns the state of an emptied directory. The generation is 0, so callers that expect
// the former generation are still rejected.
func (s State) Wipe(uuid string) State {
	s.UUID, s.Generation, s.LostGeneration = uuid, 0, 0
	return s
}
