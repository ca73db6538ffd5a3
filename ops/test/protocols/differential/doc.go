// Package differential sends the same random commands to a coordinator and to Redis, and compares the
// replies in RESP2 and RESP3. Each family of commands has its generators in a file of its own.
// What a generator tolerates is a difference, and must be in ops/docs/redis-commands.md.
//
// The reference is Redis 8.8 or later. PAIRDB_TEST_REDIS names its redis-server; the default is the one on the PATH.
//
// Likewise, the package compares random queries on JSON documents with those of Postgres on jsonb.
package differential
