// Package gc removes tombstones, expired values, ended leases and the keys of deleted tenants.
//
// The invariant: a tombstone is dropped only when nothing can bring back the value
// that it replaced. Every replica of the key must have held exactly this tombstone
// for the grace period, each by its own running time. By
// then every hint, every idempotency record and every message in flight has
// expired. If A and B dropped a tombstone while C was down with the old value,
// anti-entropy would copy the value back.
//
// Cassandra's gc_grace_seconds has the same purpose, but relies on an operator to
// repair in time. Here a replica that is behind only delays the collection.
//
// A node remembers the highest timestamp that it has dropped from each range, its
// low-water mark, so that a new version of a collected key is higher.
//
// An expired value hides older versions, so its head is treated like a tombstone. Its
// bytes are dropped much earlier, once no operation can still take it for live
// (Options.StripDelay). That is decided by the median clock of the storage nodes.
//
// A lease that has run out is deleted like one that was released. Its tombstone, and
// then the low-water mark, keep the next fencing token above all earlier ones.
//
// A locked version is never dropped or stripped, because its transaction may have committed a
// change. The Sweeper gets it, and the transaction records that have been idle for long.
package gc
