// Package pebble implements a storage node (coord.Replica) on Pebble, an embedded
// key-value store.
//
// One goroutine, the committer, decides on all writes and commits those that wait
// together, so batches grow while a commit is in progress. The heads of all keys, and then short
// values, stay in memory as far as they fit (cache.go). Other reads go to the readers.
//
// # Stored keys
//
// The first byte of a key in the database is its namespace:
//
//	'm'  state of the node: identity, number of keys, incarnation, running time, epoch, topology
//	't'  record of a tenant (catalog.go)
//	'f'  low-water mark of a range of tokens
//	'r'  record of a key: head, and the value if it is short (record.go)
//	'v'  longer value of a key
//	'k'  index of the records by keyspace (index.go)
//	'e'  index of the values by expiry (expiry.go)
//	'w'  keyspace that is watched, and 'c' its change log (changes.go)
//
// # Failures
//
// A commit that fails may leave a hole in the log, and the next opening discards
// everything behind it. The node therefore stops at the first failed commit: it
// acknowledges nothing more, finishes every call with coord.ErrReplicaUnavailable, and
// reports the error through Node.Failed, so that the process can end (files.go). So does
// a node whose directory was removed.
//
// A damaged block fails the calls that need it. The node reports the tokens around it, and
// deletes them only when a coordinator is ready to rebuild them. It repairs its indexes, its
// change log and its own state without help (damage.go).
package pebble
