// Package undo takes back the changes between two backups in a live tenant. It compares the backups, asks the
// coordinator what would happen to each key that differs, and then has the earlier contents written.
//
// The invariant: an undo replaces only what the second backup holds. A key that was written since is a conflict, and
// stays as it is.
package undo
