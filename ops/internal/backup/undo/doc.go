// Package undo takes back changes in live tenants: all between two backups, or those of one token's subject. It finds
// the content that each key returns to, asks the coordinator what would happen, and then has the contents written.
//
// An undo does not reuse the RPC of restores, because an older coordinator would ignore a new condition in that RPC.
//
// The invariant: an undo replaces only what the second backup holds. A key that was written since is a conflict, and
// stays as it is. That holds even if it has its earlier content again, unless no key remains to be written
// (returned.go).
//
// An undo by subject joins two sources. The log of writes says who wrote each version, and the backups have the
// contents of some versions. A key returns to its last version before the subject's first write, and only if the two
// sources prove which version that is, and that nobody else wrote after it. See history.judge for the proof, and
// coverage for how the log is known to be complete.
//
// No client sees a part of an undo: a small one is a transaction, and a large one closes the tenant (write.go).
//
// With Options.SkipConflicts, a conflict tears apart the transactions that wrote its key. Their other keys are still
// undone, because one busy counter would otherwise block everything. They get Caveats instead.
//
// The price is that an undo needs a backup from after the mistake, and that a good value which was overwritten before
// the next backup cannot come back.
//
// Three cases remain open. If a key has no reliable version in the second backup, because it was being written, or its
// deletion is forgotten, only its content is compared. A newer write of the same content is then undone too. A plain
// and a conditional write that ran together may have taken effect against the order of their versions, and the key
// returns to the higher one unless the backups show that. And a write without a line, as of a restore, goes unnoticed
// if the subject overwrites it before the next backup.
package undo
