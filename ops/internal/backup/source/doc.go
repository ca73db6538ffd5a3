// Package source opens a backup from a file, from standard input or from an object store, decrypts it, and verifies it.
// A File describes the result, and reads the backup a second time for the work itself.
//
// The invariant: Verify returns a File only for a backup that it has read to the end without finding damage. So a
// command can refuse a bad backup before it has changed anything.
//
// The command "go test ./ops/internal/backup/restore ./ops/internal/backup/undo" tests this package.
package source
