// Package pebble implements a storage node (coord.Replica) on Pebble, an embedded key-value store.
//
// One goroutine, the committer, decides on all writes and commits the waiting writes together (group commit).
// The heads of all keys, and then short values, stay in memory as far as the memory allows. A pool of readers
// serves the remaining reads. The uncached keys of one batch or page are read concurrently too.
// The package internal/layout lists the stored keys.
//
// # Failures
//
// A failed commit may leave a hole in the write-ahead log, and recovery discards everything after the hole.
// The node therefore stops at the first failed commit, and also when the data directory is removed. A stopped node
// finishes every call with coord.ErrReplicaUnavailable, and reports the error through Node.Failed.
//
// A damaged block fails only the calls that need the block. The node reports the affected tokens, and deletes their
// keys only when a coordinator is ready to rebuild the keys. Indexes, change logs and the node's own state are
// repaired without help from other replicas.
package pebble
