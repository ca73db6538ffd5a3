// Package backup exports a tenant's versions and imports them again, while the
// cluster serves requests. The file format belongs to the client.
//
// The invariants: an exported value is one that a quorum read returned during the
// export, so a backup is consistent for each key, but not across keys: a transaction
// that runs meanwhile may be torn. An import
// never replaces a newer change, so it can be repeated. incremental.go explains
// why an incremental export misses nothing. Only an export that accepts data loss
// promises less (salvage.go).
//
// Only the client knows whether a backup has reached its storage, so it reports that (last.go).
package backup
