// Package txn runs transactions over several keys of a tenant, and makes other operations wait for transactions.
// It needs only the keys' replicas: no leader, no common clock and no other store.
//
// # One round
//
// A transaction whose keys all have the same replicas first tries to commit in one multi-key round of Paxos
// (protocol.MultiKey). The promises bring the values, the function runs, and the accept stores all changes. That takes
// two round trips, and writes each key once. If the round does not apply, or is refused twice, it has had no effect,
// and the transaction takes locks. coord.CommitPath lists the reasons.
//
// A round fetches only the values that the functions expect to need, and is repeated if they need more.
//
// A round also promises the keys that it only reads. If such a key was why a transaction took locks, the coordinator's
// further readers of that key take locks at once for a while.
//
// # The protocol with locks
//
//  1. Collect. The coordinator locks the keys that may change, and reads the other keys.
//  2. Check. The coordinator reads all keys again. If no key has changed, all keys had the collected values and
//     locks together, just before the check. The transaction takes place at that moment.
//  3. Commit. The coordinator runs the transaction's function, stores the changes in the transaction's record (an
//     internal key) with one conditional operation, and responds.
//  4. Unlock. In the background, the coordinator applies each change and removes each lock.
//
// The commit also fixes the version that each change will have (coord.Mutation.Name), so a receipt can keep it.
//
// The response takes four round trips: the commit's first phase of Paxos runs beside the check, and a lock may share
// the round of the previous transaction's unlock (coord.Invitation).
//
// A lock is stored with its key's value, and the record is itself a key, so repair and migrations copy both like any
// other data. A separate table of locks would need its own replication.
//
// Locks that point to one record come from Percolator (Peng and Dabek, "Large-scale Incremental Processing Using
// Distributed Transactions and Notifications", 2010). The check replaces Percolator's timestamps, and is the double
// collect of Afek et al. ("Atomic Snapshots of Shared Memory", 1993).
//
// The invariants:
//
//   - A record is open for a transaction before the transaction locks a key. So a lock can be removed if the record
//     is neither open nor committed for the lock's transaction.
//   - A commit in a record is replaced only after all of the commit's changes were applied.
//   - No quorum read returns the value under a lock that was set before the read began, and no
//     conditional operation runs on a locked key.
//   - The change of a guard (coord.Obtained) is applied only after all other changes of its commit, whoever unlocks.
//
// The price of locks made of ordinary keys is that a transaction costs several plain writes. Batches share that cost
// only within one coordinator.
//
// # Plain writes replace locks
//
// No replica can defend a lock against a plain write, which may have chosen a timestamp before the lock existed. The
// check makes that harmless. Let transaction T add x to y, while a client writes x and then y (* marks a lock):
//
//	x    y
//	1*   9    T locks x
//	5    0    the client replaces the lock, and writes y
//	5    0*   T locks y, and has seen the second write without the first
//	5*   0*   the check fails, so T locks x again; the next check passes
//	5    5    T commits
//
// A write that replaces a lock after the check is ordered after T. Such a write would have replaced T's value anyway,
// so T's change of that key is dropped.
//
// # Expiry
//
// An expiry changes no version, but orders transactions: one that has found a value live comes before everything that
// happens after the expiry, although it may commit much later. Locks hide that delay, because reads wait for them.
// The promises of a round hold back only the reads that find their own key expired. So the invariant is that a
// transaction takes locks if it finds a live value with an expiry, and has another key of the client.
// The exception is a blind transaction, which does the same whatever it finds.
//
// Clocks differ, so a value has expired for good only once a read has reported that. A transaction therefore relies on
// an expiry only if it was reported before the transaction's last check began.
//
// # Ranges and leases
//
// The collect opens a reading of each range, and the check asks the nodes' logs whether anything in it has changed
// since (coord.SpanReader). So all ranges hold at the check, although each has its own snapshot. There are no range
// locks: a key that appears after the check comes after the transaction. A lock in a range blocks as one on a key does.
// The deletion of a range locks the keys that it has found, and checks again.
// A lease is a key that is only read, and whose check compares the fencing token instead of the version.
//
// The lock of a key that was never written needs a version to carry it. If the transaction does not write the key, that
// version stays as a placeholder (coord.IsPlaceholder). Scans leave placeholders out, and package gc soon drops them.
// So a transaction that finds a room taken leaves no tombstone for its booking, however often it tries. But if a backup
// may contain the key, its placeholder stays as long as a tombstone.
//
// # Dead coordinators
//
// A coordinator that waits for a lock also ends the lock's transaction. After 8 round trips the coordinator reads the
// record, and unlocks the key unless the record is open. After a second the coordinator aborts the transaction by
// deleting the open record. An abort is safe even if the owner is alive, because the owner's commit then fails.
//
// # Batches
//
// The transactions of one coordinator do not compete on the storage nodes. They wait in a queue, and those that have
// waited run as one transaction of the protocol, a batch. The members' functions run one after another, each on the
// changes of the earlier members, and one commit has all changes and receipts. This is group commit (DeWitt et al.,
// "Implementation Techniques for Main Memory Database Systems", 1984). Transactions that could commit in one round
// share a batch only with those on the same replicas, or with those that want their keys. The invariants:
//
//   - A member joins before the round or the check, so all members take place between request and response.
//   - No response leaves before the commit, because even a refusal may depend on an earlier member's change.
//   - A member that fails, leaves or is postponed has no change in the commit.
//
// A member that lacks a coord.Prerequisite keeps its place in the queue while it obtains that (prerequisite.go).
//
// # Contention
//
// Only progress depends on the following rules. A transaction that holds locks waits only for younger transactions,
// and otherwise unlocks and keeps its age, as in wait-die (Rosenkrantz, Stearns and Lewis, "System Level Concurrency
// Control for Distributed Database Systems", 1978).
//
// A request that is 8 round trips old claims priority on its keys (coord.Priority), so that younger requests cannot
// overtake it for ever. A range, and the keys of a transaction that only reads, are claimed only after a failed check.
// Claims end with the transaction.
//
// A round trip in these rules is that of a call which waits for the disks, so slow disks make no live writer look dead.
// With slow disks, batches also use their claims to take turns with rounds, because locks would take too long.
//
// The command "make test PART=txn" tests this package, and PART=rangescan adds the transactions with ranges.
package txn
