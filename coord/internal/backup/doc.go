// Package backup exports a tenant's versions and imports the versions again, while the
// cluster serves requests. The file format belongs to the client.
//
// The invariants: each exported value was the result of a quorum read during the export. So a
// backup is consistent for each key, but not across keys: a concurrent transaction may be torn.
// An import never replaces a newer change, and so can be repeated. incremental.go explains why
// an incremental export misses nothing. Only an export that accepts data loss promises less
// (salvage.go).
//
// Only the client knows whether a backup has been stored safely, so the client reports success (last.go).
//
// The command "go test ./coord/engine ./ops/test/cluster" tests this package.
package backup
