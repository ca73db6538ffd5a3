// Package moment makes a merged page show one moment during its call, as a transaction that only reads would. It needs
// no old versions, and usually no further round trip. query/merged.go says which pages cannot be readings.
//
// A page's range is the rows from its cursor to its end: names, or the entries of an index. A round asks the nodes
// once. The first round is the page's own scan, which may take several requests.
//
// The invariant: a page is final only after a clean round, at whose start it had the committed version of every key
// that it shows, and lacked no key that belongs into it.
//
// # The node
//
//  1. It logs each row that a commit writes or removes, before that is visible (package recent).
//  2. A page says how long its range has been quiet. A start counts as a change.
//  3. A check returns the keys whose rows or locks have changed since the node's last response, with their present
//     versions. A node that has restarted or forgotten refuses, and the scan begins again.
//
// # The coordinator
//
//  4. The first round is clean if each node was quiet for longer than the round has taken, and a majority has shown
//     the version of each key that was read, and no node another. That compares durations, and no clocks. Identical
//     pages are not enough: one replica can lack an entry because it is late, and another because it is early.
//  5. One replica set asks two nodes. Unless that is final, the scan begins again on all three. A key that a node shows
//     without a majority is read. A node that is behind is left out, if the others suffice.
//  6. Each later round checks every node of the scan, and reads the changed keys. A read replaces all that the page has
//     of its key. The round is clean if no read has changed the page, and no key can have come and gone. A late copy of
//     the page's own version is no change, or a migration would spoil every round.
//  7. A key that was read is read again in each round, until a majority vouches for the result. One of those nodes
//     would log its next change.
//  8. The page is final after a clean round without locks. Otherwise it waits for that round's locks, and needs one
//     more clean round. The locks of that one do not matter, so transactions elsewhere in the prefix cannot starve a
//     page. A later write that replaces a lock hides what the transaction did to the key, and so counts as a change.
//     No conditional write shares the version of an unlock.
//  9. From the fifth round on, the page claims its names, which for an index is the prefix. If they were claimed a
//     moment ago, it first lets the writers have their turn, and so do all other pages. One claim then serves them all.
//     A claim survives a new scan, unless that is long.
//  10. All expiries are judged at one time, which advances with each write that a round finds. An expired key is read
//     unless it is decided. Storing an expiry takes one more round, because a transaction may have found the value live
//     just before (see "Expiry" in package txn). Values that expire meanwhile stay live, or no round would be clean.
//
// All nodes showed their rows at the start of a clean round. A version that a majority held then is committed, and no
// later one is. A transaction that came earlier has either unlocked, or shows a lock. If it changes the range, its
// unlock spoils the next round.
//
// One exception remains, because an index has no tombstones. A page can omit a key whose removal from the range has
// reached only one replica, and so may still fail. That also needs a second replica that lacks the previous write, and
// a third that is silent or not asked.
//
// Package query has the rules for whole answers. The command "make test PART=query" tests both packages.
package moment
