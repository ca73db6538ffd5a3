// Package redis keeps the responses of requests with an idempotency key in Redis, or in a compatible server such as
// Valkey. Any number of coordinators share them. The server may be a single server, a primary behind Sentinel, or a
// Redis Cluster. It may lose any entry of Responses, so none of its settings matters.
//
// # Records
//
// Before coord.ClusterVersion9, a Store decides the requests instead, and all that follows is about it.
//
// Each call runs one script on one key, atomically and by the server's clock. Calls that arrive while a pipeline is
// in flight are sent together in the next pipeline; a single call is sent at once. Every script is
// idempotent, so the store sends a script again if a connection breaks.
//
// # Records that Redis may lose
//
// A lost reservation is harmless: the following assignment fails, and the request starts again. If Redis loses a
// record with an assigned version, a repeated request takes effect twice. Records can be lost in four ways:
//
//   - Eviction. With any maxmemory-policy except noeviction, Redis drops records when memory runs out.
//     With noeviction, Redis rejects idempotent requests instead.
//   - Restart. Without appendonly, a restarted server has lost all records since the last snapshot. With appendonly
//     and appendfsync everysec, Redis's default, a crash of the process loses nothing, and a crash of the machine
//     loses up to two seconds. With appendfsync always, no crash loses anything.
//   - Failover. Replication is asynchronous with Sentinel, Cluster and hosted services, so the replica that takes
//     over may lack an assignment that the primary has confirmed.
//   - Two primaries. A primary that is cut off continues to confirm assignments until learning of the failover.
//     The old primary drops the assignments of that period when returning as a replica.
//
// With min-replicas-to-write 1, a primary without replicas stops confirming after min-replicas-max-lag. The setting
// only shortens the period with two primaries, and has no effect while another replica still follows the old
// primary, as in a planned failover.
//
// Options.WaitReplicas addresses the last two cases: AssignVersion, and a Reserve that finds an assigned version,
// succeed only when WaitReplicas replicas have the record (WAIT). If the store waits for all replicas, any replica
// can take over without a loss, but idempotent requests fail while a replica is down. With a lower number, a replica
// without the record may take over. WAIT counts replicas that have the record in memory, not on disk. The option is
// not available with Cluster, where each node has separate replicas.
//
// The store refuses a server whose settings permit any of these losses, unless Options.MayLoseRecords is set. It reads
// the settings on each new connection, and every second. Package rollback notices a loss that happens anyway.
package redis
