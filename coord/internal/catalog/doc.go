// Package catalog replicates the topology and the tenant records from the metadata store
// to the storage nodes, and restores the store from the nodes if the store goes back in time.
//
// The invariants:
//
//   - A coordinator offers an epoch or a tenant to the nodes before using it.
//     So the nodes that acknowledge a write also know where the write belongs.
//   - A new epoch or tenant record is decided only after a majority of the members has
//     shown that it holds what the store has, and nothing newer.
//   - A change is acknowledged only after a majority has stored it (but see exempt).
//     So Load and Reader, which read from a majority while the store is down, cannot miss the change.
//   - A partition rule is used only after a majority has stored it (see creation.go).
//   - Records only move forward: a tenant is removed by a later record that says so,
//     never by absence.
//   - The revocations of access tokens are read again after a tenant was first seen (Revocations.Cover), and at
//     least every 5 s. Otherwise no token leads to keys (Revocations.Current).
//
// Tenant "shop" is created, and nodes A and B store its record. Last night's dump
// replaces the store. Any majority of {A,B,C} includes A or B, so the next change finds
// the record and writes it back first. This is a majority register with write-back
// (Attiya, Bar-Noy and Dolev, 1995), whose writers are ordered by the store. Majorities of
// successive epochs intersect, because an epoch changes at most one member (Ongaro,
// "Consensus: Bridging Theory and Practice", 2014, section 4.1).
//
// A change of one record costs one record. The store and the nodes each keep a short log of changes, from which polls
// and comparisons continue (see baseline). Whoever has gone back in time does not find the position in its log, and
// all records are then compared.
//
// If an epoch was issued twice, the ring that a majority holds is issued again with a higher
// epoch. Without such a majority the catalog has diverged: changes fail until more nodes
// respond, or an operator chooses with Recover.
//
// The topology names the one store that may order changes. Any other store counts as down, and so does an empty
// store, whose address may be a mistake. Only Recover gives the cluster to another store, in a new epoch. Once a
// majority holds that epoch, every change through the former store meets a node of that majority, and fails. The epoch
// is thus a fencing token (Burrows, "The Chubby lock service", 2006, section 2.4).
//
// The command "make test PART=catalog" tests this package.
package catalog
