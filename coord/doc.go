// Package coord is the contract between the parts of a coordinator: the types
// that they exchange, the errors that they return, and the interfaces of the
// stores.
//
// A Version is a value or a deletion of a key. Versions of a key are totally
// ordered by Head.Compare, and every replica keeps the highest one that it was
// given. The stores are Replica (one storage node), Metadata (tenants, members,
// identities), Idempotency (requests that must take effect once) and Hints
// (versions that replicas have missed). Package conformance tests each of them.
//
// Package engine decides what to do with them. Only the process that runs an
// engine imports it: stores and transports need this package alone.
package coord
