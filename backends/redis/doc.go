// Package redis stores idempotency records in Redis, or another server that supports
// EVALSHA such as Valkey. Any number of coordinators share them. The server may be a
// single one, a primary behind Sentinel, or a Redis Cluster.
//
// Each call runs one script on one key. The server runs it atomically and measures
// time by its own clock. Calls that arrive while a pipeline is in flight are sent
// together in the next one; a single call is sent at once. Every script may be
// repeated, so the store sends it again if a connection breaks.
//
// # Records that Redis may lose
//
// If Redis loses a reservation, nothing happens: the assignment that follows fails and the
// request starts again. If it loses a record with an assigned version, and the client
// repeats the request, the request takes effect twice. That can happen in four ways:
//
//   - Eviction. With any maxmemory-policy except noeviction, Redis drops records when
//     memory runs out. With noeviction it rejects idempotent requests instead.
//   - Restart. Without appendonly, a restarted server has lost all records since its
//     last snapshot. With appendonly and appendfsync everysec, Redis's default, a
//     crash of the process loses nothing, and a crash of the machine up to two
//     seconds. With appendfsync always, neither loses anything.
//   - Failover. Replication is asynchronous: a primary confirms an assignment before any
//     replica has it, and the replica that takes over may not have it. This is so with
//     Sentinel, Cluster and hosted services.
//   - Two primaries. A primary that is cut off from the others continues to confirm
//     until it learns that it was replaced. When it returns as a replica it drops what
//     it confirmed in between.
//
// With min-replicas-to-write 1, a primary without replicas stops confirming after
// min-replicas-max-lag. That only shortens the last case, and not even that while another
// replica still follows the old primary, as in a planned failover.
// Options.WaitReplicas addresses both: AssignVersion, and a Reserve that finds an assigned version,
// succeed only when that many replicas have the record (WAIT). If it is the number of
// all replicas, any of them can take over without a loss, and idempotent requests fail while
// one is down. If it is lower, a replica without the record may take over. WAIT counts
// replicas that have the record in memory, not on disk. It is not available with
// Cluster, where each node has its own replicas.
//
// Check reports which of these cases a server's settings permit, and package rollback notices
// a loss. If no record may be lost, and a server may fail, keep them in Postgres.
package redis
