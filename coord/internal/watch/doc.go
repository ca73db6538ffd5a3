// Package watch streams the changes of a tenant's keys to clients.
//
// Each storage node logs the keys of which it has stored new versions. A watch
// follows the logs of all nodes, reads each reported key at quorum, and sends the
// result. The resume token is its position in each log.
//
// The invariant: a token is sent only after, for each change before it, that version
// or a higher one was sent. A committed version is in the logs of a quorum, so
// a minority of logs may be unreachable. If A and B log version 5 of a key and a
// client overwrites it with 6 before the read, the watch sends only 6. If the logs
// may have a gap, the watch lists all keys again.
//
// A locked key is sent with the value under its lock. The token stays before it until the
// lock is gone.
//
// The watches of a keyspace share their reads, and a slow client delays only itself.
package watch
