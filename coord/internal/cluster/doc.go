// Package cluster is what one coordinator knows: the topology, a connection to
// each storage node and its health, the tenants, the time, and its own identity.
// It also has the calls that ask several nodes at once: scans, checksums and drops.
//
// The invariants:
//
//   - A View is immutable, and views replace each other in the order of their
//     epochs and versions. Work that uses one View uses one epoch.
//   - A tenant is used only with a View that Serves it, so that the replication
//     factor and the ring belong together.
//   - Every call states the highest known generation of the node's disk, so that
//     an older copy of the disk has no vote.
//   - Drain waits for everything between Begin and End.
package cluster
