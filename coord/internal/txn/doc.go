// Package txn runs transactions over several keys of a tenant, and makes other operations wait
// for them. It needs only quorum reads and conditional operations: no leader, no common clock
// and no other store.
//
// # The protocol
//
//  1. Collect. The coordinator locks the keys that may change, and reads the others.
//  2. Check. It reads all keys again. If none has changed, they all had these values and locks
//     together, just before the check. The transaction takes place at that moment.
//  3. Commit. It runs the function, and stores the changes in its record with one conditional
//     operation. Then it responds.
//  4. Unlock. In the background, it applies each change and removes each lock.
//
// Locks that point to one record are those of Percolator (Peng and Dabek, "Large-scale Incremental
// Processing Using Distributed Transactions and Notifications", 2010). The check replaces its
// timestamps. It is the double collect of Afek et al. ("Atomic Snapshots of Shared Memory", 1993).
//
// The invariants:
//
//   - A record is open for a transaction before that locks a key. So a lock whose record is neither
//     open nor committed for it can be removed.
//   - A commit is replaced only after all its changes were applied.
//   - No quorum read returns the value under a lock that was set before the read began, and no
//     conditional operation runs on a locked key.
//
// # Plain writes replace locks
//
// No replica can defend a lock against a plain write, which may have chosen its timestamp before the
// lock existed. The check makes that harmless. Let T add x to y, while a client writes x and then y:
//
//	x    y
//	1*   9    T locks x
//	5    0    the client replaces the lock, and writes y
//	5    0*   T locks y: it has seen the second write without the first
//	5*   0*   the check fails, so T locks x again; the next check passes
//	5    5    T commits
//
// A write that replaces a lock after the check comes after T. It would have replaced T's value
// anyway, so T's change of that key is dropped.
//
// # Dead coordinators
//
// Whoever waits for a lock ends its transaction. After 8 round trips it reads the record, and
// unlocks the key unless that is open. After a second it aborts the transaction by deleting the
// open record. That is safe even if the owner lives, because its commit then fails.
//
// # Contention
//
// Only progress depends on these rules. A transaction that holds locks waits only for younger
// ones, and otherwise unlocks and keeps its age, as in wait-die (Rosenkrantz, Stearns and Lewis,
// "System Level Concurrency Control for Distributed Database Systems", 1978). A request that is 8
// round trips old claims its keys (coord.Priority), so that younger ones cannot overtake it for ever.
package txn
