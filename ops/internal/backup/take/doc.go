// Package take makes one backup: it has the cluster take a snapshot, exports each tenant, and writes the result to a
// file, a stream or an object store. The backup is incremental if the coordinator accepts one of the offered bases.
//
// The invariant: a file gets its name, and a stored backup its manifest, only after the data was read back. So a
// failed backup never hides a good one. A tenant that could not be read is recorded as missing, and never as empty.
//
// The command "make test PART=backup" tests this package.
package take
