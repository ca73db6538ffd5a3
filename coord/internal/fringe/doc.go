// Package fringe decides whether the snapshots of a reading show one moment. It does no I/O: package reading asks the
// nodes, and gives their responses to a Try.
//
// A reading has ranges of rows, which are names or the entries of an index. In each part of the ring, one replica is
// the executor, which walks a snapshot. Vouchers complete its majority, and only report what they have changed.
//
// The invariant: a Try is final only if, at its moment, each key either had the committed version that its snapshot
// has, or had one that gives the same result.
//
// # The node
//
//  1. It keeps a digest for each keyspace and part: the exclusive or of the checksums of all versions.
//  2. It logs each change before that is visible. It also logs a write that it acknowledges without storing it, because
//     it has a higher version.
//  3. A report has the digests, and the tail of the log, with the age of each change. The age is 0 until the commit is
//     durable.
//  4. The executor opens its snapshot, and then reports. It walks for one small budget. If that completes the result,
//     the range ends at the last row passed. Otherwise it keeps the snapshot, and the whole range counts.
//
// # One round
//
//  5. A try asks a majority of each part, once. Its moment is when that round is sent.
//  6. A node's window is its changes since the moment: all that are younger than its response took. That compares
//     durations, and no clocks. A tail that is shorter voids the try.
//  7. A key's difference is its changes before the windows, since the last version that all the asked replicas have
//     held. The differences must explain the digests: without them, all are equal (difference.go).
//  8. The fringe is the windows and the differences. It touches if it has two values of a key, and one has a row. A
//     lock is no new value. A fringe that touches voids the try, and the result is never mended.
//  9. So do digests that nothing explains. Equal entries would prove nothing, because an index has no tombstones.
//
// # Locks (locks.go) and expiry (expiry.go)
//
//  10. A lock is met if it is in a snapshot or in the fringe, and its key has a row or may get one.
//  11. The try waits until a log shows what has become of each met lock. An unlock is harmless if it keeps the value,
//     or if neither version has a row. Any other end voids the try, because it may hide what the transaction did. The
//     wait ignores all later changes and locks.
//  12. All expiries are judged at the moment, or at the latest one that a node has stored. An expiry is settled if all
//     clocks had passed it at the moment, and each node holds that version without an undecided promise.
//  13. A quorum read stores any other. Then the try checks, which lengthens the windows, and meets the new locks too: a
//     transaction may just have found the value live. Values that expire meanwhile stay live. But storing such an
//     expiry touches, or differing clocks could show both orders.
//
// # Transactions (transaction.go)
//
//  14. A check lengthens the windows of all nodes, and tests again. If the try is then final, its result has held from
//     its moment until the check.
//
// # Why it is safe
//
// A version that all asked replicas have held is committed. Every later committed one is in one of their logs. So
// outside the fringe, the snapshot is the state at the moment. Within it, every version gives the same result. A
// transaction that came earlier has unlocked, or its lock is met, and then its unlock tells its change.
//
// Why not mend? A write of x has reached only the executor, which opens its snapshot. A write of y finishes. A get then
// finds the old x elsewhere. Reading x at quorum now would show the new x with the old y.
//
// The command "make test PART=query" tests this package.
package fringe
