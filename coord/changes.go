package coord

import (
	"errors"
	"time"

	"github.com/pairdb/coordinator/coord/mutant"
)

// ErrChangesForgotten means that a replica does not remember all changes after a position.
var ErrChangesForgotten = errors.New("the storage node has forgotten some of the changes")

// ChangeMemory is how long a replica remembers changes of a keyspace at least, unless there
// are too many, and how long it continues to do so after it was last asked.
const ChangeMemory = time.Hour

// ChangesRequest asks a replica which keys of a keyspace have changed after a position in its
// change log.
type ChangesRequest struct {
	Keyspace   string
	Generation uint64        // the same as in Call
	After      uint64        // 0: return the end of the log only
	Limit      int           // greatest number of changes, 1 to MaxScanPage
	Wait       time.Duration // how long to wait for the first change
}

// ChangesPage is a part of a change log, in the order in which the replica stored the versions.
type ChangesPage struct {
	Changes []KeyChange
	// Next is the position after these changes. Positions belong to one disk, rise, and are
	// never 0.
	Next uint64
	More bool // there were more changes than the limit
	// Epoch is the highest that the replica knew when it answered. The page, if More is not
	// set, includes all versions that the replica has stored at lower epochs.
	Epoch uint64
}

// KeyChange says that a replica has stored a version of a key. The version may not be committed.
type KeyChange struct {
	Key     string
	Version Ballot
	At      uint64 // its position
}

// Reported tells whether a replica that stores a version for this reason adds it to its change
// log. The quorum that has made a version a committed one has reported it, so repairs and
// copies of it are not reported again.
func (i Intent) Reported() bool {
	if mutant.Planted == mutant.ProposalUnreported {
		return i == IntentWrite
	}
	return i != IntentRepair
}
