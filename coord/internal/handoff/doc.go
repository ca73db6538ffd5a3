// Package handoff implements hinted handoff (DeCandia et al., "Dynamo", 2007, section 4.6):
// a version that a replica has missed is kept as a hint, and replayed later.
//
// Unlike in Dynamo, a hint never counts towards a quorum. A hint only shortens the
// time for which a replica is behind. If C is down while A and B acknowledge a
// write, a hint is kept for C, and C receives the version after recovering.
//
// The invariants: a write never waits for a hint. A hint that exceeds a limit or the hint
// lifetime becomes a dirty range, which anti-entropy compares first. No expired hint is sent,
// because a tombstone that replaced the hint's version may have been collected by then. Hints in
// memory are lost if the process dies; the next round of anti-entropy repairs the affected keys.
package handoff
