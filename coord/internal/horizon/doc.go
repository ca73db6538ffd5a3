// Package horizon drops stamped keys: the records and receipts of calls with a coord.Stamp. A client library retries
// for seconds, so these keys live about 100 s instead of a day.
//
// Forgetting is a promise of Paxos. A node that may have dropped a key rejects all ballots up to the key's end, and a
// request uses no higher ballot (coord.UpdateRequest.Fence). Wrong clocks can therefore lose the outcome of a call, but
// never repeat its effect. RIFL (Lee et al., 2015) rejects the calls of an expired client lease for the same purpose.
//
// The invariant: a key is dropped only after a majority of each of its replica sets, before and after a running
// migration, has stored a horizon above the key's end at one epoch. A migration then finds the key or the horizon,
// and carries either to the new replicas. Each node drops alone, because a copy that stays is never believed:
//
//	pass   A            B            C (down)
//	1      horizon 95   horizon 95             a majority has promised
//	2      drops        drops        has it    a retry with the end 90 needs A or B, which reject it
//
// Nothing else ends a stamped key. Hints, hash trees and package gc omit stamped keys. An unlock or a repair may use
// any ballot, and the next pass drops what it has written.
//
// The command "make test PART=horizon" tests this package.
package horizon
