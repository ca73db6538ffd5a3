// Package handoff implements hinted handoff (DeCandia et al., "Dynamo", 2007,
// section 4.6): it keeps the versions that replicas have missed, and replays them.
//
// Unlike in Dynamo, a hint never counts towards a quorum. It only shortens the
// time for which a replica is behind. If C is down while A and B acknowledge a
// write, C gets a hint, and receives the version when it responds again.
//
// The invariants: a write never waits for a hint. A hint that exceeds a limit or
// its lifetime becomes a dirty range, which anti-entropy compares first. No hint
// is sent after its lifetime, because the tombstone that replaced its version
// may have been collected by then. Hints in memory are lost if the process dies;
// the next round of anti-entropy repairs their keys.
package handoff
