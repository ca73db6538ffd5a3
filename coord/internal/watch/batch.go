package watch

import (
	"iter"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// batch is a set of keys that a watch must read. The zero batch is empty.
type batch struct {
	keys map[string]pendingKey
	// order has the keys, oldest first. It may also have keys that were removed.
	order  []string
	listed bool // listed is set if some of the keys are from the listing of a resync.
}

// add notes reports of a key, in addition to those that the batch has.
func (b *batch) add(key string, reports pendingKey) {
	if b.keys == nil {
		b.keys = map[string]pendingKey{}
	}
	earlier, known := b.keys[key]
	if !known {
		b.order = append(b.order, key)
	}
	b.keys[key] = earlier.with(reports)
}

// remove forgets a key, whose reports a read has answered.
func (b *batch) remove(key string) {
	delete(b.keys, key)
	if b.empty() {
		b.order = nil
		b.listed = false
	}
}

// shrink frees the room of an empty batch, which its map would otherwise keep.
func (b *batch) shrink() {
	if b.empty() {
		*b = batch{}
	}
}

// oldest yields the keys, oldest first, until the caller has left limit of them waiting. Keys whose read has failed do
// not count. The caller may remove keys meanwhile, but must add none.
func (b *batch) oldest(limit int) iter.Seq2[string, pendingKey] {
	return func(yield func(string, pendingKey) bool) {
		rest := b.order
		kept := rest[:0]
		waiting := 0
		for more := true; more && len(rest) > 0 && waiting < limit; rest = rest[1:] {
			key := rest[0]
			if pending, ok := b.keys[key]; ok {
				more = yield(key, pending)
			}
			if pending, ok := b.keys[key]; ok {
				kept = append(kept, key)
				if !pending.failed {
					waiting++
				}
			}
		}
		if !b.empty() {
			b.order = append(kept, rest...)
		}
	}
}

// markFailed notes that a read has not answered the reports of a key.
func (b *batch) markFailed(key string) {
	pending := b.keys[key]
	pending.failed = true
	b.keys[key] = pending
}

func (b *batch) empty() bool { return len(b.keys) == 0 }

// stalled reports whether a read of each remaining key has failed, so that the batch may last as long as an outage.
func (b *batch) stalled() bool {
	for _, pending := range b.keys {
		if !pending.failed {
			return false
		}
	}
	return !b.empty()
}

// pendingKey is what the nodes' change logs have reported about a key that a watch must read.
type pendingKey struct {
	least    coord.Ballot // least is the lowest version that a read of the key must find to include the change.
	reports  int          // reports counts the nodes that have logged the key's awaited version (the field least).
	reported time.Time    // reported is when a node last reported a version that the client has not been sent.

	reporters []uint64 // reporters are the logs that have reported any version of the key.
	oldest    int64    // oldest is the lowest timestamp among the reported versions, or 0 if the key was only listed.

	// listedBytes is the size of the key and its value in a listing. It is 0 if the listing has not told the size,
	// or if a log has reported a change since.
	listedBytes int

	rereads bool // rereads is set if only a read that begins after reported will do, whatever version it finds.
	failed  bool // failed is set once a read of the key has failed, or has missed a reported version.
}

// with returns what a read must satisfy to answer both p and other.
func (p pendingKey) with(other pendingKey) pendingKey {
	switch order := other.least.Compare(p.least); {
	case order > 0:
		p.least = other.least
		p.reports = other.reports
	case order == 0:
		p.reports += other.reports
	}
	for _, log := range other.reporters {
		if !slices.Contains(p.reporters, log) {
			p.reporters = append(p.reporters, log)
		}
	}
	if p.oldest == 0 || (other.oldest != 0 && other.oldest < p.oldest) {
		p.oldest = other.oldest
	}
	if other.reported.After(p.reported) {
		p.reported = other.reported
	}
	p.rereads = p.rereads || other.rereads
	p.listedBytes = other.listedBytes
	return p
}
