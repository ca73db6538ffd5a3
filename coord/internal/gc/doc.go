// Package gc removes tombstones, expired values, ended leases and receipts, and the keys of deleted tenants.
//
// The invariant: a tombstone is dropped only when nothing can bring back the deleted value.
// Every replica of the key must have held exactly this tombstone for the grace period, measured
// in the replica's own running time. By then every hint, every idempotency record and every
// message in flight has expired. If A and B dropped a tombstone while C was down with the old
// value, anti-entropy would copy the value back.
//
// Cassandra's gc_grace_seconds has the same purpose, but relies on an operator to
// repair in time. Here a replica that is behind only delays the collection.
//
// A node remembers the highest timestamp dropped from each range, the range's
// low-water mark, so that a new version of a collected key is higher.
//
// An expired value hides older versions, so the value's head is treated like a tombstone. The
// bytes are dropped (stripped) much earlier, once no operation can still consider the value live
// (Options.StripDelay). The median clock of the storage nodes decides when. A value under an index is first read at
// quorum, because a query could not tell afterwards that an extension is in doubt (see coord.StripRequest).
//
// A lease that has run out is deleted like a released lease. The lease's tombstone, and
// later the low-water mark, keep the next fencing token above all earlier tokens.
//
// A receipt or an idempotency record (package receipt) is dropped without a tombstone once every replica has held the
// version for the TTL. A copy that comes back only makes the TTL begin again. While a replica is missing, an ended
// receipt is deleted like a lease instead, which frees the tenant's quota.
//
// A placeholder (coord.IsPlaceholder) needs no grace period, because it hides no committed value that a hint could
// bring back. It may hide a write that has failed on a minority, so every replica must still hold it. A late message of
// such a write is rejected by the Paxos promise of the placeholder's ballot, which outlasts the drop.
// If a backup may hold an earlier version of the key, a node lists the placeholder only after the grace period.
//
// No other version is dropped while the metadata store is down, because a drop must first be recorded in the
// disks' generations. Values are still stripped, and ended leases and receipts are deleted with a tombstone.
//
// A locked version is never dropped or stripped, because the lock's transaction may have committed a
// change. The Resolver receives locked versions, and the transaction records that have long been idle.
//
// A collection goes once around the ring, and works on several ranges at a time. The nodes find their candidates in an
// index. An interrupted collection leaves a checkpoint, at which the next one begins.
//
// The command "make test PART=gc" tests this package.
package gc
