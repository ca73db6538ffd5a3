// Package write is the door for a client's write of one key. Writer.choose shows every way that it can take, and why.
//
// The invariant: a write with an idempotency key takes effect at most once, whichever attempts are made, whenever they
// arrive, and whatever the store of responses forgets. Only an attempt at the level One relies on that store.
//
// The storage nodes decide each such write, in one of three places:
//
//   - A put or delete with a coord.Stamp names its version (put.go). That costs no more than a write without a key.
//   - Any other write with a stamp, and each write under a unique index, has a receipt (transaction.go).
//   - The remaining writes have a record (record.go). So have those that are too large for the ways above.
//
// Without a stamp, a write first asks the store for a copy of its finished record (entry.go).
//
// # The rules of a named version
//
// The names in parentheses are planted bugs.
//
//  1. The named version V has its timestamp from the stamp, and a hash of the whole request as its writer. Its expiry
//     counts from that timestamp. So all attempts send the same version, up to its vector clock.
//  2. An attempt reads the heads of a majority. If no version or promise is above V, it sends V as a plain write.
//     (NoFirstPhase.)
//  3. Otherwise, or after a rejection, the put runs as a transaction with a receipt. The ballots of its round or of its
//     locks are above V. (OwnPaxos, LowBallot.)
//  4. If the key's newest plain write is V, the put is done. If that write is lower, the transaction stores the value.
//  5. If it is higher, the attempt asks a majority, by a prepare, whether it has admitted V, and runs the transaction
//     again. One yes means done. (LaterIsDone, LaterIsLost, QuestionNoPromise.)
//  6. A put that is done still stores its receipt. (DoneWithoutReceipt.)
//  7. A node remembers in memory the named versions that it has admitted, also below its own version, and also through
//     their descendants. (OnlyStored, NotInherited, RoundsUnnoted.)
//  8. The stored bound of the node's promises covers those versions, and a migration carries that bound. A node that
//     may have forgotten V refuses the question. (NoCover, RestartForgets, EvictionForgets, MigrationForgets.)
//  9. A node that drops a tombstone or an expired value closes the receipts of all stamps up to it, because rule 4
//     would find no trace of V. So a receipt lies beside its key (coord.Beside). (DropLeavesReceipts.)
//  10. The stamp decides whether a call takes this way or has a record, also during an upgrade
//     (coord.Topology.NamesVersions). So does the size of its value, but not its level, which a retry may change.
//     (MixedPaths.)
//  11. Any attempt may skip the plain write. It does so if the key is hot, so that its puts share their rounds, and if
//     the stamp is too old to pass for the version's time. A refusal, such as for a quota, a freeze or an undo, leads
//     to the transaction too, because only that can tell a retry.
//  12. An attempt that has sent V fails only in doubt. A retry is not acknowledged after an undo of V.
//
// Rule 2 puts V above every write that had finished before the call. V takes effect only once a majority has admitted
// it or a descendant, and then the question finds it. A yes from a minority is true as well: the put then counts as
// written just before the higher write, which no attempt's first phase had seen. If a majority says no, its promises
// keep V and its descendants out for ever. The receipt decides between the transactions.
//
//	A  B  C
//	V  V  1   an attempt succeeds, and its response is lost
//	W  W  W   another client writes
//	W  W  W   the retry finds W, asks B and C, and learns from B that the put is done
//
// Clocks decide only which way an attempt takes. The price is that a retry ends with coord.ErrOutcomeUnknown if a plain
// write has replaced the put, and too many replicas have restarted or changed since the call began. And a put that
// reuses another's idempotency key and stamp for another value is not always refused.
//
// The command "make test PART=write" tests this package.
package write
