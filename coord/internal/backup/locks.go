package backup

import (
	"fmt"
	"maps"
	"slices"

	"github.com/pairdb/coordinator/coord"
)

// maxCommitBytes limits the commits that an export keeps in memory. A commit that was evicted is read again.
const maxCommitBytes = 32 << 20

// CommitDecoder returns the changes of a transaction if a version of its record holds the commit, and otherwise nil.
type CommitDecoder func(record *coord.Version, id coord.TransactionID) (map[string]coord.Mutation, error)

// judge decides whether the transactions that hold locks in a snapshot have committed.
//
// Each transaction is judged once. A commit may have reached only one replica, which responds only now and then, and
// a second opinion would tear the transaction.
type judge struct {
	decode   CommitDecoder
	verdicts coord.Verdicts
	unsent   coord.Verdicts // unsent has the verdicts that the client has not received yet.
	commits  map[coord.TransactionID]map[string]coord.Mutation
	bytes    int // bytes is the size of the records that j.commits refers to.
}

func newJudge(decode CommitDecoder, earlier coord.Verdicts) judge {
	j := judge{
		decode: decode, verdicts: coord.Verdicts{}, unsent: coord.Verdicts{},
		commits: map[coord.TransactionID]map[string]coord.Mutation{},
	}
	maps.Copy(j.verdicts, earlier)
	return j
}

// resolve applies the change of the transaction that has locked k, if that transaction has committed.
// The function copies returns the versions that the replicas hold of a key.
func (j *judge) resolve(k *coord.KeyVersion, copies func(key string) ([]coord.Version, error)) error {
	changes, err := j.changes(k.Version.Lock, copies)
	change, changed := changes[k.Key]
	if !changed {
		return err
	}
	// The change keeps the lock's ballot, so every later version of the key is higher, whatever the real outcome was.
	locked := k.Version.Head
	writer := k.Version.Writer
	k.Undecided = true
	k.Version = coord.Version{Head: coord.Head{
		Timestamp: locked.Timestamp, Writer: writer, Tombstone: change.Kind == coord.MutationDelete,
		Clock:   locked.Clock.With(writer.ID, locked.Clock.Counter(writer.ID)+1, locked.Timestamp),
		History: locked.Changed(locked.Ballot(), locked.History.Part+1),
	}}
	if !k.Version.Tombstone {
		// The value is copied, so that a page does not keep whole records in memory.
		k.Version.Value = slices.Clone(change.Value)
		k.Version.Type = change.Type
		k.Version.Expires = change.Expires
	}
	return nil
}

// changes returns the changes of a lock's transaction, or nil unless the transaction has committed.
func (j *judge) changes(
	lock *coord.Lock, copies func(key string) ([]coord.Version, error),
) (map[string]coord.Mutation, error) {
	// A transaction is judged once. If its keys were judged one by one, the backup could get only some of its changes.
	committed, judged := j.verdicts[lock.ID]
	if changes := j.commits[lock.ID]; changes != nil || (judged && !committed) {
		return changes, nil
	}

	records, err := copies(coord.RecordKey(lock.Record))
	if err != nil {
		return nil, err
	}

	// The highest version of the record decides. After that decision, any copy of the commit supplies the changes.
	slices.SortFunc(records, func(a, b coord.Version) int { return b.Compare(&a.Head) })
	for i := range records {
		changes, err := j.decode(&records[i], lock.ID)
		if err != nil {
			return nil, fmt.Errorf("transaction %v: %w", lock.ID, err)
		}
		if !judged {
			j.verdicts[lock.ID] = changes != nil
			j.unsent[lock.ID] = changes != nil
		}
		if changes != nil {
			j.keep(lock.ID, changes, len(records[i].Value))
		}
		if changes != nil || !judged {
			return changes, nil
		}
	}

	// Other keys already have the commit's changes, so leaving this key unchanged would tear the transaction.
	return nil, fmt.Errorf("%w: the storage nodes that have the commit of transaction %v no longer respond",
		coord.ErrSnapshotLost, lock.ID)
}

func (j *judge) keep(id coord.TransactionID, changes map[string]coord.Mutation, bytes int) {
	j.bytes += bytes
	if j.bytes > maxCommitBytes {
		clear(j.commits)
		j.bytes = bytes
	}
	j.commits[id] = changes
}
