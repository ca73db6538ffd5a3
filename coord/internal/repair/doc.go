// Package repair implements anti-entropy (DeCandia et al., "Dynamo", 2007, section
// 4.7): the replicas of a key converge even if no client reads the key.
//
// A Repairer compares checksums of token ranges, and splits differing ranges until the parts
// are small enough to list, as with a Merkle tree. With one stale key among 100,000 in a range,
// the Repairer splits the range into 16 twice, lists about 400 keys, and repairs one key.
// Dirty ranges, in which a node has missed writes, come first.
//
// If a node has missed one key in a hundred, nearly all parts differ, and splitting would read everything. So the
// Repairer first compares the replicas' journals of recent changes, and repairs the keys on which those disagree, the
// newest first. Journals are only a hint, because a restart empties them. The checksums decide whether a range is
// repaired, and splitting finds whatever is left. A range with a large partition is first halved by checksums, until
// its parts are as small as other ranges.
//
// The invariant: a repair copies a version that a majority holds, or is a quorum read with write-back. So it
// never creates a version, and never overrules a Paxos promise with a version that
// is not committed. Any number of coordinators may repair at once.
//
// The command "make test PART=repair" tests this package.
package repair
