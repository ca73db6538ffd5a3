package e2e

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sort"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
)

// register is an operation on a register for porcupine. Values are unique, so the
// empty one can represent an absent key.
type register struct {
	write bool   // a delete if value is empty
	value string // written, or read
	// A conditional write takes effect only if the register has the expected value.
	conditional bool
	expected    string
	applied     bool // in the output of a conditional write: it has taken effect
}

var registerModel = porcupine.Model{
	Init: func() any { return "" },
	Step: func(state, input, output any) (bool, any) {
		switch in := input.(register); {
		case in.conditional && state.(string) != in.expected:
			return !output.(register).applied, state // one that is in doubt may have no effect
		case in.write:
			return true, in.value
		}
		return output.(register).value == state.(string), state
	},
	DescribeOperation: func(input, output any) string {
		if in := input.(register); in.write {
			return fmt.Sprintf("write %q", in.value)
		}
		return fmt.Sprintf("read %q", output.(register).value)
	},
}

// history holds the operations of all clients by key.
type history struct {
	mu         sync.Mutex
	operations map[string][]porcupine.Operation
	observed   map[string]bool // values that some read returned
	began      time.Time
	inDoubt    int
}

// open is the end of an operation that may take effect at any later time.
const open = int64(1) << 62

func (h *history) add(client int, key string, in register, call time.Time, returned int64, out register) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.operations[key] = append(h.operations[key], porcupine.Operation{
		ClientId: client, Input: in, Call: call.Sub(h.began).Nanoseconds(), Output: out, Return: returned,
	})
	if !in.write {
		h.observed[out.value] = true
	}
	if out.applied {
		h.observed[in.expected] = true
	}
	if returned == open {
		h.inDoubt++
	}
}

// minOperations is the size of the shortest history that is evidence.
const minOperations = 1000

// short reports whether too few operations have ended for a check.
func (h *history) short() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	ended := -h.inDoubt
	for _, operations := range h.operations {
		ended += len(operations)
	}
	return ended < minOperations
}

// check verifies each key with porcupine. Writes in doubt that were never read
// are omitted. They may have taken effect after all other operations, so they
// cannot change the result, but only the effort.
func (h *history) check(t *testing.T) {
	t.Helper()
	total := 0
	for key, operations := range h.operations {
		var kept []porcupine.Operation
		for _, op := range operations {
			if in := op.Input.(register); op.Return == open && in.value != "" && !h.observed[in.value] {
				continue
			}
			kept = append(kept, op)
		}
		total += len(kept)
		switch porcupine.CheckOperationsTimeout(registerModel, kept, 60*time.Second) {
		case porcupine.Illegal:
			t.Errorf("the history of %s is not linearizable: %d operations\n%s", key, len(kept), firstViolation(kept))
		case porcupine.Unknown:
			t.Errorf("the history of %s could not be decided: %d operations", key, len(kept))
		}
	}
	t.Logf("%d operations on %d keys, %d writes in doubt", total, len(h.operations), h.inDoubt)
	if total < minOperations {
		t.Errorf("only %d operations: the run says nothing", total)
	}
}

// firstViolation describes the last operations of the shortest history that is not
// linearizable.
func firstViolation(operations []porcupine.Operation) string {
	slices.SortFunc(operations, func(a, b porcupine.Operation) int { return cmp.Compare(a.Return, b.Return) })
	until := func(end int64) (seen []porcupine.Operation) {
		for _, op := range operations {
			switch {
			case op.Return <= end:
				seen = append(seen, op)
			case op.Call <= end && op.Input.(register).write: // it may have taken effect
				op.Return, op.Output = open, register{}
				seen = append(seen, op)
			}
		}
		return seen
	}
	at := sort.Search(len(operations), func(i int) bool {
		return porcupine.CheckOperationsTimeout(registerModel, until(operations[i].Return), 10*time.Second) == porcupine.Illegal
	})
	if at == len(operations) {
		return "only as a whole"
	}
	var text strings.Builder
	for _, op := range operations[max(at-25, 0):min(at+3, len(operations))] {
		fmt.Fprintf(&text, "client %d, %v to %v: %+v, %+v\n", op.ClientId, time.Duration(op.Call), time.Duration(op.Return), op.Input, op.Output)
	}
	for _, op := range operations {
		if op.Return == open {
			fmt.Fprintf(&text, "client %d, from %v, in doubt: %+v\n", op.ClientId, time.Duration(op.Call), op.Input)
		}
	}
	return text.String()
}

func pause(ctx context.Context, d time.Duration) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
	case <-timer.C:
	}
}
