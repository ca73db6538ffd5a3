package engine_test

import (
	"errors"
	"runtime/debug"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/panics"
)

// panicInBatch panics once after buggy was set, when a batch itself reads the clock, and not a member or an operation.
func (t *tap) panicInBatch() {
	if !t.buggy.Load() {
		return
	}
	stack := string(debug.Stack())
	nested := strings.Contains(stack, "txn.(*member).do") || strings.Contains(stack, "internal/kv.")
	if strings.Contains(stack, "txn.(*batch).conclude") && !nested && t.buggy.Swap(false) {
		panic("a bug")
	}
}

var panicScenarios = []scenario{
	{"an update whose function panics is in doubt, and frees its key", nil, func(w *world) {
		buggy := appending("x")
		buggy.Update = func(coord.State, time.Time) (coord.Mutation, any) { panic("a bug") }
		err := w.a.update(buggy)
		fault, panicked := errors.AsType[*panics.Error](err)
		expect(w, "the error is the panic", panicked, true)
		w.expectFailure("the update", err, fault, coord.InDoubt)

		w.Must(w.a.update(appending("x")))
		w.expectValues(values{"x": "10+", "y": "10"})
	}},
	{"a batch that panics fails its member, and leaves no lock", nil, func(w *world) {
		w.a.buggy.Store(true)
		fault := panics.Try(func() { w.a.mustTransact(transfer()) })
		expect(w, "the caller gets the panic", fault != nil, true)

		time.Sleep(moment)
		w.expectFree()
		w.a.mustTransact(transfer())
		w.expectValues(values{"x": "9", "y": "11"})
	}},
}
