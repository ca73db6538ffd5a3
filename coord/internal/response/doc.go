// Package response keeps copies of finished idempotency records in Redis or Badger, so that a retry needs no storage
// node. Package write decides what is kept, and whether an entry answers a request.
//
// The invariant: above the level One, nothing depends on the store. An error is a miss, and so is a wait of 50 ms. The
// Cache then skips the store until a ping succeeds within that time.
//
// All calls of one kind that arrive while the store is busy share its next call (lane.go). The price of an entry is
// thus a part of two round trips, of which the write waits for one.
//
// The command "make test PART=response" tests this package.
package response
