// Package pebble implements a storage node (coord.Replica) on Pebble, an embedded key-value store.
//
// The node has one record for each key, with the key's newest version. Everything else on its disk is either derived
// from the records, such as the indexes and the hash tree, or is a little state of its own, such as the epoch.
// derived.go lists both, and shows how to add an index. The package internal/layout lists the stored keys.
//
// Calls on keys enter at Node.Do, and all other requests at Node.Ask (ask.go).
//
// The records are in the order of their tokens, so that a range of the ring, which migrations and repairs handle for
// all tenants together, is one sequential read. The price is that order/1 and order/2 are no neighbours on disk, and
// that writes must maintain an index to find a tenant's keys.
//
// # Writing
//
// One goroutine, the committer, makes all changes. It decides on the waiting writes and commits them together
// (batch.go). Any other goroutine that wants to change something hands the committer a task (committer.go).
// Batches and tasks run one at a time, in the critical section. Both end in criticalSection.commit (commit.go), which
// writes the records and all that derives from them in one Pebble batch. The invariants are checked on that way, and a
// violation fails the call (verify.go).
//
// A multi-key round is decided in a batch like any write, and all of its versions share one commit (batch_round.go).
// Its promise is stored in that commit too, and leaves the disk with the first commit after its release (multikey.go).
//
// Background work, such as building an index, consists of jobs. They share one loop (internal/jobs), and stay only
// briefly in the critical section, so that writes come first. Node.listJobs has them all.
//
// The price of a single committer is that writes wait while a job is in the critical section.
//
// # Reading
//
// The heads of all keys, and then short values, stay in memory as far as the memory allows. A pool of readers
// serves the remaining reads. The uncached keys of one batch or page are read concurrently too.
// Listings skip the dead names that coordinators have reported (gaps.go and hide.go).
// Queries list the entries of secondary indexes (secondary.go).
//
// For a reading, the node reports its digests and latest changes (reports.go). As the executor, it also walks a
// snapshot, and filters, sorts and sums there (execute.go and walk.go). Package fringe has the rules.
//
// # Failures
//
// A failed commit may leave a hole in the write-ahead log, and recovery discards everything after the hole.
// The node therefore stops at the first failed commit, and also when the data directory is removed. A stopped node
// finishes every call with coord.ErrReplicaUnavailable, and reports the error through Node.Failed.
//
// Damaged keys are never reported as absent: a quorum of this node and a stale replica would return an old value.
//
// A damaged block fails only the calls that need the block. If the block has records, the node reports their tokens,
// and discards them only when a coordinator is ready to rebuild them from other replicas. Any other damage is cut out
// at once (damage.go). In both cases, each derived structure is told what is lost. An index that the loss makes wrong
// is built again in the background, and is not read until it is complete. The node's own state is written again from
// memory, and so are its multi-key promises. A node that cannot read these at a start does not start.
//
// A coord.ClearRequest is the loss of all records. A coordinator asks for it if the disk is an outdated copy.
//
// The command "make test PART=node" tests this package.
package pebble
