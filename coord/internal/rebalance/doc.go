// Package rebalance queues topology changes and moves their data. A migration has
// three steps:
//
//  1. The epoch becomes joint (package topology): every operation needs a quorum
//     of the current replicas and a quorum of the pending ones.
//  2. Each range that moves is scanned at that epoch, on enough current replicas to
//     intersect every quorum. The scan is a fence: the scanned nodes reject older epochs
//     from then on. The low-water marks and the highest version of each key are
//     streamed to a quorum of the pending replicas.
//  3. The next epoch needs the new replicas alone. Cleanup later removes the ranges
//     that a node no longer owns, at the latest before the node gains other ranges.
//
// The invariant: every acknowledged version is on a quorum of the new replicas
// before step 3. When {A,B,C} becomes {B,C,D} and a write is on A and B, a copy from
// C alone would lose the write, but a scan of any two of A, B and C finds the write. This is the
// reconfiguration of RAMBO (Lynch and Shvartsman, 2002), with the order of
// configurations decided by compare-and-set in the metadata store.
//
// A reading compares whole replicas, which a pending one is not until step 2 has ended. So it asks only the current
// ones, and may show the version of a failed write that step 2 has passed already. That version must not vanish. So
// step 2 is repeated in a second joint epoch, in which readings need both quorums. Checksums spare it the ranges that
// agree (catch_up.go).
//
// A quorum keeps reads correct, but leaves no replica to spare. So step 1 also waits until the
// targets, the nodes that gain ranges, respond, and step 3 until they have the data. Step 1 of
// a replacement retires the old disk for good, and so waits until the other replicas suffice.
// A migration that waits for step 1 changes no vote, and is overtaken by the others.
//
// Before step 1, a draining epoch ends the promises of multi-key rounds, which could otherwise be copied in part
// (drain.go). Transactions take locks from then on, so the drain comes after everything else that step 1 waits for.
//
// A migration must not take the disk space of clients. One forecast, from the sizes in the nodes' hash trees, serves
// plans, the check of a request, and the check before step 1. A forecast can be wrong, and a rebuild is never refused.
// So step 2 also pauses while a receiver is short of room, by the same rule (disk.room).
//
// Every step can be repeated, so another coordinator continues from the last
// checkpoint if the lease holder dies.
//
// The price of the drain is that a migration cannot begin while any key with an odd replication factor above 1 lacks a
// majority, even a key that does not move.
//
// A node is known by the UUID of its data directory. If A and B have acknowledged a write, and B restarts with an empty
// disk, a read from B and C would miss the write. So an empty or older disk counts in no quorum until it is rebuilt. A
// disk may only look empty because its volume was not mounted, so the old one can return until the rebuild begins
// (readiness.go). The price is that a key which has lost a majority of its disks is unavailable until an operator
// accepts the loss.
//
// The command "make test PART=rebalance" tests this package.
package rebalance
