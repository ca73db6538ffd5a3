// Package unique enforces unique indexes. Every transaction of a client passes through its Enforcer.
//
// Nothing is stored for a value. A write that takes a value asks the index who has it, and a guard key shows that
// nobody has taken it since. This is optimistic concurrency control (Kung and Robinson, "On Optimistic Methods for
// Concurrency Control", 1981), in which the guard materializes the conflict on a value that no key has yet (Fekete et
// al., "Making Snapshot Isolation Serializable", 2005).
//
// A change takes a value if its key did not have the value, or now keeps it longer. It frees a value if the key no
// longer has it, or keeps it less long. A key is covered if a unique index applies to it.
//
// # Writes
//
//  1. Every write of a covered key is a transaction (package write). Package kv refuses any other.
//  2. A search reads the value's guard at quorum, and only then queries the index (search.go). Package txn
//     unlocks a guard after the other keys of its commit. So the query need not wait for locked keys, except for those
//     whose stored version has the value (but see sweep.go). Concurrent searches share a query (shared.go).
//  3. A transaction that takes a value is refused if the search has found a key that the transaction neither reads
//     nor changes, or if two of its keys would have the value. Otherwise it compares the guard, and writes it
//     (transaction.go). A key that only keeps its value longer compares the guard as it was before its batch.
//  4. A transaction that frees a value takes locks. A round that fails can leave a version on one node, which would
//     hide the value from a query. An unlock happens only after the commit.
//
// The invariant: no taking commits while another key has the value. Suppose that T takes x while K has it. Every taking
// changes the guard after its key, so a quorum has stored K with x since before T's query. Each later version of K has
// x too, with or without a lock, whoever copies it. So every quorum shows K, and T is refused.
//
// From coord.TermFormat2 on, a run is also refused if it gives a key a value that an index cannot compare, unless the
// key has had such a value before. So the check's list of those keys can only shrink.
//
// A transaction's function cannot wait. So a run that lacks a search or locks ends without a receipt, and the
// transaction runs again once it has them. Only a run refuses, because only a run has seen that no receipt exists.
// See inputs.go for a function that takes other values in each run.
//
// A write remembers its idempotency key in another place once its key gains or loses the flag. Package write
// recognizes a retry all the same.
//
// The price is in round trips. If the keys have the same replicas, a write that keeps its values takes 2, an insert 5,
// a delete 6, and a changed value 11. Otherwise they take 6, 14, 6 and 12.
//
// # Declaring
//
// A declaration builds the plain index, sets its flag, waits, repairs, and then looks for older duplicates (declare.go,
// repair.go and check.go). After the wait, every running write has seen the flag, and has searched after the last one
// that had not. After the repair, every earlier write is on a quorum, or on no replica. Package handoff drops the
// hints of the latter.
//
// The command "make test PART=unique" tests this package.
package unique
