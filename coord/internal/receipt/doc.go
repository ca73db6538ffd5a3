// Package receipt keeps what a request with an idempotency key has decided, in an internal key of the tenant. Package
// txn commits the receipt of a transaction together with the changes. Store keeps the record of a request on one key.
// Both are as durable as the tenant's data, and have the same Lifetime, unless the request has a coord.Stamp.
//
// The invariants:
//
//   - A request has at most one assigned version, because only a conditional write creates the record.
//   - No wall clock ends a receipt early. Only a storage node's running time counts, as for a lease.
//
// Store keeps no reservations, which saves a synced write. Two attempts may therefore both choose a version:
//
//	attempt 1        attempt 2        record
//	reserve          reserve          none
//	assign 5                          5
//	                 assign 7         5      attempt 2 receives the record, and continues with version 5
//
// A plain write at quorum even skips the read, unless a limit has rejected the write (see storename.Selector.Prepare).
//
// An assignment may also arrive after another attempt has released or retracted its own. That assignment is then the
// first: a retracted version can never take effect, and no replica receives a version before the version is assigned.
//
// The Store also has copies of the records of other stores (copies.go).
//
// A record is the completion record of RIFL (Lee et al., "Implementing Linearizability at Large Scale and Low
// Latency", 2015).
//
// The price of records that are keys is that a put with an idempotency key takes three round trips instead of two.
// A put with a stamp avoids that, and a conditional write commits its record in a transaction (see package write).
//
// The command "make test PART=receipt" tests this package.
package receipt
