// Package protocol decides what an operation on replicas does next. The state machines Write, Read and Update work on
// one key, and MultiKey and Gathering on several. They do no I/O and start no goroutines: a driver passes in responses
// and the time, and dispatches the Effects that come out. Package kv drives the machines over real replicas, and the
// simulator drives them from a seed. A machine is not safe for concurrent use.
//
// # Reads and writes
//
// A key is a multi-writer atomic register (Attiya, Bar-Noy and Dolev, "Sharing Memory Robustly in Message-Passing
// Systems", 1995; Lynch and Shvartsman, 1997). The invariant: a quorum operation responds only when a majority holds
// the operation's version or a higher version. Any two majorities intersect, so no later operation finds less.
//
// A write reads the heads (versions without values) of a majority, issues a higher version (HLC), and sends that
// version to all replicas. If A and B hold 1 and 2, the write sends at least 3, which is above every write that has
// responded. A read that finds replicas in disagreement writes the highest version back before responding:
//
//	A  B  C
//	2  1  1   the writer of version 2 has died
//	2  2  1   a read asks A and B, writes 2 back, and returns it
//	          the next read asks B and C, and cannot return 1
//
// # Conditional writes
//
// An Update runs single-decree Paxos on the key, with the version as the ballot (see type proposer). If a replica
// rejects a Write or Read because of a promise, that operation continues as a proposer. So all three kinds of
// operation are linearizable together.
//
// A replica therefore counts for a version only if it holds exactly that version, or has passed it through
// acceptor.Admit. Holding a higher version is not enough:
//
//	A  B  C  D  E
//	1  2  3  1  1   a write has left 2 on B; A, C and E have promised 3 to an update of 1, which C has accepted
//	1  2  3  2  1   if a read counted C, it would write 2 back to D alone, and return it
//	3  2  3  2  3   the update succeeds, although a client has seen 1 replaced
//
// # Expiry
//
// A value expires without a write. An update that found the value live may still be extending the lifetime, or may
// have left a proposal on a minority, where a later operation adopts the proposal. The invariant: once an operation
// has responded that a value has expired, no update that finds the value live takes effect.
//
// A majority has promised the ballot of such an update, so every quorum contains a replica that reports the ballot
// as undecided. The operation then runs a round of Paxos, which commits either the extension or the expired value
// under a higher ballot:
//
//	A   B   C
//	1   1   2   an update extends version 1 as 2; A and B have only promised 2
//	3   3   3   a read asks A and B, finds 1 expired, and proposes it again as 3
//
// A later update could find the value live too, if its clock is behind. So until all clocks have passed the expiry, an
// operation runs the round as well, and proposes a version that is expired by every clock (coord.Version.Ended).
//
// A read that needs such a round first yields to older claims on its key (read_yield.go).
//
// Otherwise a read responds after one round trip. The ballots of reads are never undecided, or the reads of one key
// would keep each other busy.
//
// # Idempotency keys
//
// The invariant: no replica receives a version before the request's idempotency record contains that version. If
// coordinator 1 assigns version 7 and dies, a retry through coordinator 2 finds 7 in the record and sends that same
// version. Replicas keep the higher version, so the repeat changes nothing, even after another write. The record has
// the role of a completion record in RIFL (Lee et al., "Implementing Linearizability at Large Scale and Low
// Latency", 2015).
//
// A put with a stamp needs no record, because its request names the version. Package write has those rules.
//
// # Locks
//
// A version may carry the lock of a transaction (package txn). Only an Update sets or removes a lock, by proposing
// the version that it has found with another lock. Other updates of a locked key are blocked, after their earlier
// attempts are settled. Copies of a version keep the lock, and plain writes replace it.
//
// # Several keys
//
// A MultiKey commits a transaction whose keys have the same replicas in one round of Paxos, with one ballot for all
// keys. A replica stores all of the round's versions or none. That alone would not make the transaction atomic:
//
//	A      B      C
//	x2 y2  x1 y1  x1 y1   the proposal has reached only A, and its coordinator dies
//	x2 y2  x3 y1  x3 y1   an update of x asks B and C, and so overrules the transaction on x
//	                      a read of y asks A and B, and cannot tell whether C has accepted y2
//
// So whoever overrules a transaction on one key must do so on all of them. The round's promise therefore names all
// keys, also those that are only read, survives a restart, and turns away every other writer until it is released
// (see acceptor.MultiKeyPromises). Call a round open from its last promise until it has a majority of accepts, has
// been released without a proposal, or has been decided by a recovery.
//
//  1. While a round is open, a majority has a promise on all of its keys. Every quorum includes one of those replicas,
//     so nothing else commits on the keys. The transaction builds only on versions that this whole majority holds.
//  2. A majority holds one of the round's versions only if a majority has accepted all of them. A replica that holds
//     an undecided version reports a promise with it, and a Read never copies such a version.
//  3. A recovery takes over a promise only with all of its keys, and so finds all of the transaction or nothing.
//     It proposes each key's highest version again, unless that is certain to beat the transaction's as it is.
//
// So the transaction takes place on all keys at once, at its commit. To all other operations, its versions are those
// of conditional writes. A round never builds on a locked version, and a lock never passes a promise.
//
// By point 1, replicas without promises that include a member of every quorum prove that no round is open. A migration
// and a backup begin only with that proof.
//
// The price is a second way to commit, beside locks, and that a plain write can wait for a transaction.
//
// # Topology changes
//
// While a key moves, the key's ReplicaPlan has a current and a pending ReplicaSet, and every phase needs a quorum of
// each set, all at one epoch. This is joint consensus (Ongaro, "Consensus: Bridging Theory and Practice", 2014,
// section 4.3). When {A,B,C} becomes {B,C,D}, responses from A and B are not enough: a later read of C and D would
// miss the write.
//
// The command "make test PART=protocol" tests this package.
package protocol
