// Package mistakes tests, in virtual time, that a process with the wrong disk, metadata store or address takes nothing
// from a running cluster. The package has no code of its own.
package mistakes
