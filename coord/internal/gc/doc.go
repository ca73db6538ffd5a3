// Package gc removes tombstones, expired values and the keys of deleted tenants.
//
// The invariant: a tombstone is dropped only when nothing can bring back the value
// that it replaced. Every replica of the key must have held exactly this tombstone
// for the grace period, each by its own clock and in its current incarnation. By
// then every hint, every idempotency record and every message in flight has
// expired. If A and B dropped a tombstone while C was down with the old value,
// anti-entropy would copy the value back.
//
// Cassandra's gc_grace_seconds has the same purpose, but relies on an operator to
// repair in time. Here a replica that is behind only delays the collection.
//
// A node remembers the highest timestamp that it has dropped from each range, its
// low-water mark, so that a new version of a collected key is higher.
package gc
