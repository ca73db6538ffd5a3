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
	Limit      int           // maximum number of changes, 1 to MaxScanPage
	Wait       time.Duration // how long to wait for the first change
}

// ChangesPage is a part of a change log, in the order in which the replica stored the versions.
type ChangesPage struct {
	Changes []KeyChange
	// Next is the position after these changes. Positions belong to one disk, rise, and are
	// never 0.
	Next uint64
	More bool // there were more changes than the limit
	// Epoch is the highest that the replica knew when it responded. The page, if More is not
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

// WatchRequest asks for the changes of a tenant's keys in database 0.
type WatchRequest struct {
	Tenant string
	Prefix string // of the keys
	Token  []byte // of the last update that was received; nil: begin with all existing keys
	// FromNow leaves out the existing keys of a watch without a token.
	FromNow bool
}

// WatchLag is how long before an update without keys a change may have been committed that was not
// sent yet.
const WatchLag = 10 * time.Second

// WatchUpdate is a part of a watch. There is one without keys at least every 15 s. It means that
// everything was sent that was committed up to WatchLag before.
type WatchUpdate struct {
	// Keys contains the newest committed version of each key. It does not exist, is a tombstone
	// or has expired if the key was deleted. Versions of a key are in order, but some may be
	// missing between two others. The receiver must not change them.
	Keys []KeyVersion
	Now  time.Time // of the update, by the clock of the coordinator
	// Token continues the watch after this update, at any coordinator. It is nil while Resync is set.
	Token []byte
	// Resync is set while the existing keys are sent: at the beginning, and if changes may have been
	// missed. A key that was not among them by the first update without Resync does not exist.
	Resync bool
}
