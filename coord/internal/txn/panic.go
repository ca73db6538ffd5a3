package txn

import (
	"context"
	"slices"

	"github.com/pairdb/coordinator/coord/panics"
)

// runOrFail is run, except that a panic fails all members, and ends the attempt.
func (b *batch) runOrFail() (unfinished []*member) {
	initial := slices.Clone(b.members)
	defer panics.Handle(func(fault error) {
		for _, tx := range slices.Concat(initial, b.members, b.unfinished) {
			tx.fail(fault)
		}

		r := b.attempt.record
		opened := r != nil && r.lock != nil && r.lock.ID == r.id
		if opened {
			// A commit may have been sent, so only an abort can tell how the keys must be unlocked.
			b.releaseInDoubt()
		} else {
			b.release(nil)
		}
	})
	return b.run()
}

// background runs a batch, or the cleanup of a transaction, on another goroutine. Drain waits for the work. If the
// cleanup panics, the next request that meets a remaining lock removes it, as after a crash.
func (m *Manager) background(work func()) {
	m.active.Add(1)
	m.workers.Go(func() {
		defer m.active.Done()
		defer panics.Handle(m.reportPanic)
		work()
	})
}

func (m *Manager) reportPanic(fault error) {
	m.options.Report(context.Background(), panics.Work, fault)
}

// runOrFree is run, except that a panic frees the waiting requests, which then try the key again.
func (p *poller) runOrFree() {
	defer panics.Handle(func(fault error) {
		p.m.reportPanic(fault)
		p.endPoll(nil, fault, maxFailures)
	})
	p.run()
}
