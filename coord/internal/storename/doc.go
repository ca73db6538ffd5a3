// Package storename makes all coordinators use the idempotency store that the topology names, and changes that store.
// That matters only before coord.ClusterVersion9, whose upgrade is a last change, to the storage nodes (copies.go).
//
// The invariant: all attempts at one request are decided by one record, whichever coordinators receive the attempts.
//
// A store's name is a random id, which the store keeps as a reservation that does not expire. The name therefore does
// not depend on the address by which a coordinator reaches the store. A store that has lost the name gets the name back
// from a coordinator that has seen the name there, or that is configured with the address in the topology.
//
// A change of the store is a new epoch. For one TTL afterwards, a request first goes to the previous store. If the
// request has a record there, that record decides. Otherwise the request leaves a seal in place of the record, and
// goes on to the new store.
//
// Coordinator A has missed the change, and receives a request while B receives the retry. If A assigns a version in the
// previous store first, B follows A's record. If B's seal is first, A finds the seal and fetches the topology. A that
// starts later, even after the seal has expired, asks the replicas before assigning a version. The replicas reject
// A's epoch, and A then assigns nothing in the previous store. This is a fencing token (Burrows, "The Chubby lock
// service for loosely-coupled distributed systems", 2006, section 2.4),
// with a forwarding record for the requests in flight.
//
// The price is that after a switch, requests need both stores until the old records have expired. A copy of a store has
// the original's name, and any empty store at the topology's address passes for the emptied original.
//
// The command "make test PART=storename" tests this package.
package storename
