package cluster

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/anishathalye/porcupine"
)

type operationKind string

const (
	opRead  operationKind = "read"
	opWrite operationKind = "write"
	opSwap  operationKind = "compare-and-swap"
)

// operation is a request on a register. The empty value stands for an absent
// key. Every other value is written by one operation only.
type operation struct {
	attempt
	kind     operationKind
	expected string // by a swap
	written  string // by a write or swap
	found    string // by a successful read or swap
}

func (o operation) String() string {
	return fmt.Sprintf("%s expected=%q written=%q found=%q %v", o.kind, o.expected, o.written, o.found, o.attempt)
}

// history records the operations on registers. It is safe for concurrent use.
type history struct {
	mu    sync.Mutex
	byKey map[string][]operation
}

func (h *history) add(key string, o operation) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.byKey == nil {
		h.byKey = map[string][]operation{}
	}
	h.byKey[key] = append(h.byKey[key], o)
}

// violations returns the history of each key that is not linearizable.
func (h *history) violations() (found []string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, key := range slices.Sorted(maps.Keys(h.byKey)) {
		if ops := h.byKey[key]; !linearizable(ops) {
			slices.SortFunc(ops, func(a, b operation) int { return cmp.Compare(a.called, b.called) })
			found = append(found, fmt.Sprintf("key %s is not linearizable:%s", key, lines(ops)))
		}
	}
	return found
}

// checkBackup is a backupCheck for all registers.
func (h *history) checkBackup(moment time.Duration, values Values) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	for key, all := range h.byKey {
		var ops []operation
		for _, o := range all {
			o.attempt = o.cutAt(moment)
			if o.outcome != notApplied {
				ops = append(ops, o)
			}
		}
		ops = append(ops, operation{attempt: backupAt(moment), kind: opRead, found: values[key]})
		if !linearizable(ops) {
			return fmt.Errorf("key %s is not linearizable:%s", key, lines(ops))
		}
	}
	return nil
}

// linearizable checks the operations of one register. An operation that was not
// applied is left out, so that its value must never be found. One that is in
// doubt stays open: it may take effect at any later time, once.
func linearizable(ops []operation) bool {
	seen := map[string]bool{"": true}
	for _, o := range ops {
		seen[o.found] = true
		if o.outcome == inDoubt {
			seen[o.expected] = true
		}
	}
	var checked []porcupine.Operation
	for _, o := range ops {
		returned := int64(o.returned)
		if o.outcome != succeeded {
			// Each open operation doubles the search. One whose value nobody saw
			// can be ordered last, so it need not be searched.
			if o.outcome == notApplied || o.kind == opRead || !seen[o.written] {
				continue
			}
			returned = math.MaxInt64
		}
		checked = append(checked, porcupine.Operation{Input: o, Call: int64(o.called), Return: returned})
	}
	return porcupine.CheckOperations(porcupine.Model{Init: func() any { return "" }, Step: stepRegister}, checked)
}

func stepRegister(state, input, _ any) (legal bool, next any) {
	o := input.(operation)
	legal = o.kind == opWrite || o.outcome == inDoubt || o.found == state
	if o.kind == opWrite || (o.kind == opSwap && o.expected == state) {
		return legal, o.written
	}
	return legal, state
}

func lines[T any](items []T) string {
	var b strings.Builder
	for _, item := range items {
		fmt.Fprint(&b, "\n  ", item)
	}
	return b.String()
}
