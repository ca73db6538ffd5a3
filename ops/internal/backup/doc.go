// Package backup has no code. The packages below it do the work of the commands backup, restore and undo:
//
//	continuous       undo      the job of "backup -every"; taking back the changes between two backups
//	   take        restore     making one backup; sending a chain of backups to a cluster
//	          merge            reading chains key by key
//	         source            opening and verifying a backup, wherever it is
//	   archive   tempfile      the backups in a store: manifests, names, retention; files that leave no trace
//	 format   objectstore      the bytes of one file; a directory or a bucket
//
// A package imports only those below it, which ops/test/repository/layout enforces. Package backuptest has what their
// tests share. The coordinator's side of a backup is in coord/internal/backup.
//
// The command "make test PART=backup" tests the packages, also together on a whole cluster.
package backup
