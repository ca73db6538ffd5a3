package harness

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sort"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/pairdb/coordinator/rpc/client"
)

// Register is an operation on a register for porcupine. Values are unique, so the
// empty one can represent an absent key.
type Register struct {
	Write bool   // a delete if value is empty
	Value string // written, or read
	// A conditional write takes effect only if the register has the expected value.
	Conditional bool
	Expected    string
	Applied     bool // in the output of a conditional write: it has taken effect
}

var registerModel = porcupine.Model{
	Init: func() any { return "" },
	Step: func(state, input, output any) (bool, any) {
		switch in := input.(Register); {
		case in.Conditional && state.(string) != in.Expected:
			return !output.(Register).Applied, state // one that is in doubt may have no effect
		case in.Write:
			return true, in.Value
		}
		return output.(Register).Value == state.(string), state
	},
	DescribeOperation: func(input, output any) string {
		if in := input.(Register); in.Write {
			return fmt.Sprintf("write %q", in.Value)
		}
		return fmt.Sprintf("read %q", output.(Register).Value)
	},
}

// History holds the operations of all clients by key.
type History struct {
	mu         sync.Mutex
	Operations map[string][]porcupine.Operation
	observed   map[string]bool // values that some read returned
	Began      time.Time
	inDoubt    int
}

// NewHistory returns an empty history that begins now. It is safe for concurrent use.
func NewHistory() *History {
	return &History{Operations: map[string][]porcupine.Operation{}, observed: map[string]bool{}, Began: time.Now()}
}

// InDoubt is the end of an operation that may take effect at any later time.
const InDoubt = int64(1) << 62

// Add records an operation. It returned that many nanoseconds after Began, or is InDoubt.
func (h *History) Add(client int, key string, in Register, call time.Time, returned int64, out Register) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.Operations[key] = append(h.Operations[key], porcupine.Operation{
		ClientId: client, Input: in, Call: call.Sub(h.Began).Nanoseconds(), Output: out, Return: returned,
	})
	if !in.Write {
		h.observed[out.Value] = true
	}
	if in.Conditional { // The client has read the expected value, whatever has become of the write.
		h.observed[in.Expected] = true
	}
	if returned == InDoubt {
		h.inDoubt++
	}
}

// KeyClient reads and writes keys as the Go client does.
type KeyClient interface {
	Read(context.Context, client.ReadRequest) (client.ReadResult, error)
	Write(context.Context, client.WriteRequest) (client.WriteResult, error)
}

// Read reads a key and records the result. An absent key is no error.
func (h *History) Read(c KeyClient, worker int, key string) error {
	began := time.Now()
	found, err := c.Read(context.Background(), client.ReadRequest{Key: key})
	if err != nil && !errors.Is(err, client.ErrKeyNotFound) {
		return err
	}
	h.Add(worker, key, Register{}, began, time.Since(h.Began).Nanoseconds(), Register{Value: string(found.Value)})
	return nil
}

// Write sends an unconditional write or delete, and records it unless it certainly had no effect.
func (h *History) Write(c KeyClient, worker int, req client.WriteRequest) (client.WriteResult, error) {
	began := time.Now()
	result, err := c.Write(context.Background(), req)
	in := Register{Write: true, Value: string(req.Value)}
	if err == nil {
		h.Add(worker, req.Key, in, began, time.Since(h.Began).Nanoseconds(), Register{})
	} else if _, outcome := InfoOf(err); outcome != string(client.NotApplied) {
		h.Add(worker, req.Key, in, began, InDoubt, Register{})
	}
	return result, err
}

// MinOperations is the size of the shortest history that is evidence.
const MinOperations = 1000

// Short reports whether too few operations have ended for a check.
func (h *History) Short() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	ended := -h.inDoubt
	for _, operations := range h.Operations {
		ended += len(operations)
	}
	return ended < MinOperations
}

// Check verifies each key with porcupine. Writes in doubt that were never read
// are omitted. They may have taken effect after all other operations, so they
// cannot change the result, but only the effort.
func (h *History) Check(t *testing.T) {
	t.Helper()
	total := 0
	for key, operations := range h.Operations {
		var kept []porcupine.Operation
		for _, op := range operations {
			if in := op.Input.(Register); op.Return == InDoubt && in.Value != "" && !h.observed[in.Value] {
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
	t.Logf("%d operations on %d keys, %d writes in doubt", total, len(h.Operations), h.inDoubt)
	if total < MinOperations {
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
			case op.Call <= end && op.Input.(Register).Write: // it may have taken effect
				op.Return = InDoubt
				op.Output = Register{}
				seen = append(seen, op)
			}
		}
		return seen
	}
	at := sort.Search(len(operations), func(i int) bool {
		return porcupine.CheckOperationsTimeout(registerModel, until(operations[i].Return),
			10*time.Second) == porcupine.Illegal
	})
	if at == len(operations) {
		return "only as a whole"
	}
	var text strings.Builder
	for _, op := range operations[max(at-25, 0):min(at+3, len(operations))] {
		fmt.Fprintf(&text, "client %d, %v to %v: %+v, %+v\n",
			op.ClientId, time.Duration(op.Call), time.Duration(op.Return), op.Input, op.Output)
	}
	for _, op := range operations {
		if op.Return == InDoubt {
			fmt.Fprintf(&text, "client %d, from %v, in doubt: %+v\n", op.ClientId, time.Duration(op.Call), op.Input)
		}
	}
	return text.String()
}
