// Package source opens a backup from a file, from standard input or from an object store, decrypts it, and verifies it.
// A File describes the result, and reads the backup a second time for the work itself.
//
// The invariant: Verify returns a File only after it has read all that the File describes, without finding damage. So a
// command can refuse a bad backup before it has changed anything. A command for some tenants names them in
// Opener.Tenants, and then reads only their parts, by ranges.
//
// The command "go test ./ops/internal/backup/source ./ops/internal/backup/restore" tests this package.
package source
