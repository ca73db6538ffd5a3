package protocol

import "github.com/pairdb/coordinator/coord"

// A write with a coord.NamedVersion is one attempt of a stamped put, whose other attempts have the same version.
//
// The invariant: a named version is sent only after a majority has shown nothing above it, and the write never proposes
// it under another ballot. A write that cannot keep to that fails with coord.ErrOutbid. Package write then goes on.

// sendNamed continues a write with a named version, once the replicas' versions are known.
func (w *Write) sendNamed(now Instant, fx *Effects) {
	order := w.named.Ballot().Compare(w.seen.highest.Ballot())
	if order < 0 || w.named.Timestamp <= w.seen.lowWaterMark {
		// The replicas would acknowledge the version, and keep a write that may have finished before the call.
		w.fail(coord.NotApplied, coord.ErrOutbid, fx)
		return
	}

	w.intent = coord.IntentWrite
	if order == 0 {
		// An earlier attempt has sent the version, but perhaps only to one replica.
		w.version = coord.Version{Head: w.seen.highest, Value: w.value}
		w.version.Stripped = false
		w.record.duplicate = true
		w.record.mayHaveVersion = true
	} else {
		w.version = coord.Version{Head: w.namedHead(), Value: w.value}
	}
	w.send(now, fx)
}

// namedHead returns the head of the named version. Its vector clock follows the versions that this attempt has seen,
// and counts a write of this coordinator. All other fields are the same in every attempt.
func (w *Write) namedHead() coord.Head {
	// The HLC only counts the write. It does not follow the version's timestamp, which a client has chosen.
	own, _ := w.hlc.issue(w.token, w.keyspace, w.key, 0, w.seen.clock, w.delete)
	id := own.Writer.ID

	ballot := w.named.Ballot()
	head := coord.Head{
		Timestamp: ballot.Timestamp, Writer: ballot.Writer, Tombstone: w.delete,
		Clock: w.seen.clock.With(id, own.Clock.Counter(id), ballot.Timestamp),
	}
	if w.ttl != 0 {
		head.Expires = ballot.Timestamp + int64(w.ttl)
	}
	return head
}

// outbid ends a write whose named version a promise has rejected. A proposal under a higher ballot could follow the
// transaction of another attempt, and apply the put a second time.
func (w *Write) outbid(fx *Effects) {
	w.sends.hinted = FirstN(len(w.Targets)) // The same promises would reject the hints.
	w.fail(coord.InDoubt, coord.ErrOutbid, fx)
}
