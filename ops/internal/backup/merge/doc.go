// Package merge reads several backup files side by side, with one block of each in memory. A Chain yields one version
// of each key of a full backup and its incremental backups. A Pair yields what two chains have of each key.
//
// The invariant: no key is taken from a former tenant with the same id. The merge relies on one order of keys in all
// files, and fails where it finds another.
package merge
