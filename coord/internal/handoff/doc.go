// Package handoff implements hinted handoff (DeCandia et al., "Dynamo", 2007, section 4.6):
// a version that a replica has missed is kept as a hint, and replayed later.
//
// Unlike in Dynamo, a hint never counts towards a quorum. A hint only shortens the
// time for which a replica is behind. If C is down while A and B acknowledge a
// write, a hint is kept for C, and C receives the version after recovering.
//
// Hints stay in the coordinator's memory. The metadata store learns only the token range of each hint, as in the
// write-intent bitmap of a RAID array. Anti-entropy compares such dirty ranges first, which is cheap after a replay,
// and repairs them if the hints were dropped, or their coordinator has stopped.
//
// The invariants: a write never waits for a hint. No key or value reaches the store. No expired hint is sent,
// because a tombstone that replaced the hint's version may have been collected by then. If the process dies before
// it has stored a range, the next round of anti-entropy repairs the affected keys.
//
// The command "make test PART=handoff" tests this package.
package handoff
