// Package restore sends a chain of backups to a cluster, or only the changes since a backup that was restored before.
// Check verifies a chain without a cluster.
//
// The invariants: nothing is written before all files that will be read are verified. A restore never replaces a newer
// version, so it can be repeated. No client reaches a tenant that has only a part of a backup (closing.go), and no
// token that the backup has revoked. Unless the user asks for it, a restore writes into no other customer's tenant,
// nor into one that has gone on from the backup, and brings back no deleted one (target.go).
package restore
