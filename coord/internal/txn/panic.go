package txn

import (
	"context"
	"slices"

	"github.com/pairdb/coordinator/coord/panics"
)

// runOrFail is run, except that a panic fails all members, and ends the attempt.
func (g *group) runOrFail() (unfinished []*member) {
	first := slices.Clone(g.members)
	defer panics.Handle(func(fault error) {
		for _, r := range slices.Concat(first, g.members, g.unfinished) {
			r.fail(fault)
		}
		// A commit may have been sent, so only an abort can tell how the keys must be unlocked.
		if r := g.record; r != nil && r.lock != nil && r.lock.ID == r.id {
			g.releaseInDoubt()
		} else {
			g.release(nil)
		}
	})
	return g.run()
}

// background runs the cleanup of a transaction in a goroutine that Drain waits for. If the cleanup panics, the next
// request that meets a remaining lock removes it, as after a crash.
func (m *Manager) background(work func()) {
	m.active.Go(func() {
		defer panics.Handle(m.reportPanic)
		work()
	})
}

func (m *Manager) reportPanic(fault error) {
	m.options.Report(context.Background(), panics.Work, fault)
}

// runOrFree is run, except that a panic frees the waiting requests, which then try the key again.
func (w *wait) runOrFree() {
	defer panics.Handle(func(fault error) {
		w.m.reportPanic(fault)
		w.endPoll(nil, fault, maxFailures)
	})
	w.run()
}
