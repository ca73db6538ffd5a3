package sim

import (
	"cmp"
	"slices"
	"sort"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/pairdb/coordinator/coord"
)

// maxSimRequests limits the requests of a run, because porcupine does not
// finish with more than some thousand requests on one key.
const maxSimRequests = 5000

// requestsAfterwards is the share of maxSimRequests for second tries and for the checks after healing.
const requestsAfterwards = 1000

// observe records what a quorum read returned.
func (s *sim) observe(r *simRequest) {
	seen := r.based
	if r.saw != nil && r.level != coord.One {
		seen = r.key.changes[r.saw.version.Change()]
	}
	observeChange(seen, r.returned)
}

// observeChange records that a change, and all that it is based on, had taken effect at a tick.
func observeChange(seen *simChange, tick int64) {
	for ; seen != nil && seen.request != nil && seen.request.observed == 0; seen = seen.saw {
		seen.request.observed = tick
		if !seen.request.ok {
			seen.request.based = seen.saw // an update in doubt that took effect has seen another value, too
		}
		if t := seen.request.transaction; t != nil {
			for _, part := range t.parts { // The histories of its other keys must explain it too.
				part.observed = cmp.Or(part.observed, tick)
				observeChange(part.based, tick)
			}
		}
	}
}

// history returns the requests on a key for porcupine. The number of a request
// identifies it: a write sets it, and a read returns that of the write it saw.
//
// A write in doubt may take effect at any time after it began, so it stays open.
// Two rules save porcupine from trying all possibilities. If no read saw the
// write, it is omitted, because it may never have taken effect. If a read saw it,
// it took effect before the first such read returned.
//
// Writes and reads at level one are special. Reads at one are omitted. A write at
// one is always in doubt, and may also be late: it missed a version that was
// acknowledged before it began, and issued a lower one. A quorum read that began
// before both may still return the lower version, which no order of effects can
// explain. So a late write is omitted, together with the reads that saw it. Their
// versions are still checked by checkRead.
func (s *sim) history(k *simKey) []porcupine.Operation {
	var ops []porcupine.Operation
	for _, r := range s.requests {
		if r.key != k || r.late || (r.level == coord.One && r.kind == requestGet) {
			continue
		}
		op := porcupine.Operation{ClientId: 0, Input: boxedReads, Output: boxed[0], Call: r.called, Return: r.returned}
		switch {
		case r.kind >= requestCreate:
			if !r.describeUpdate(&op) {
				continue
			}
		case r.kind == requestGet && (!r.ok || (r.saw != nil && (r.saw.request == nil || r.saw.request.late))):
			continue
		case r.kind == requestGet:
			if r.saw != nil {
				op.Output = boxed[r.saw.request.id]
			}
		case r.ok && r.level != coord.One:
			op.Input = boxed[r.id]
		case (r.ok || r.inDoubt) && r.observed != 0:
			op.Input = boxed[r.id]
			op.Return = r.observed
		default:
			continue
		}
		ops = append(ops, op)
	}
	return ops
}

// describeUpdate fills in a conditional request, or reports false if it tells nothing. One that
// changed nothing is a read.
func (r *simRequest) describeUpdate(op *porcupine.Operation) bool {
	saw := int32(0)
	late := false
	if r.based != nil && r.based.request != nil {
		saw = int32(r.based.request.id)
		late = r.based.request.late
	}
	switch {
	case r.ok && !r.changed:
		op.Output = boxed[saw]
		return !late
	case !r.ok && !(r.inDoubt && r.observed != 0):
		return false
	case !r.ok:
		op.Return = r.observed
	}
	if r.transaction != nil && !r.changed {
		op.Output = boxed[saw]
		return !late
	}
	op.Input = any(updateInput{saw, int32(r.id)})
	if late {
		op.Input = boxed[r.id]
	}
	return true
}

// updateInput is the input of a conditional request that changed the key: the number of the
// request whose value it replaced, and its own.
type updateInput struct{ saw, writes int32 }

// Values are converted to interfaces once, because porcupine needs interfaces.
var (
	boxed      = boxNumbers(maxSimRequests + 1)
	boxedReads = any(int32(-1))
)

func boxNumbers(n int) []any {
	numbers := make([]any, n)
	for i := range numbers {
		numbers[i] = int32(i)
	}
	return numbers
}

// register is the model of one key. Its state is the number of the request
// that wrote it, or 0. This is also the input of a write.
var register = porcupine.Model{
	Init: func() any { return boxed[0] },
	Step: func(state, input, output any) (bool, any) {
		if update, ok := input.(updateInput); ok {
			return state.(int32) == update.saw, boxed[update.writes]
		}
		if input.(int32) < 0 {
			return state.(int32) == output.(int32), state
		}
		return true, input
	},
	Equal: func(x, y any) bool { return x.(int32) == y.(int32) },
	Hash:  func(state any) uint64 { return uint64(state.(int32)) * 0x9e3779b97f4a7c15 },
}

// checkHistories checks P5.
func (s *sim) checkHistories() {
	for _, k := range s.keys {
		ops := s.history(k)
		if len(ops) == 0 {
			continue
		}
		s.figures.checked += int64(len(ops))
		switch porcupine.CheckOperationsTimeout(register, ops, 5*time.Second) {
		case porcupine.Illegal:
			last := unexplained(ops)
			s.violate(k, "P5", "the operations at quorum and all are not linearizable: no order explains %v -> %v",
				last.Input, last.Output)
			return
		case porcupine.Unknown:
			s.figures.unknown++
		}
	}
}

// unexplained returns the operation with which a history stops being linearizable.
func unexplained(ops []porcupine.Operation) porcupine.Operation {
	ops = slices.SortedFunc(slices.Values(ops), func(x, y porcupine.Operation) int {
		return cmp.Compare(x.Return, y.Return)
	})
	first := sort.Search(len(ops)-1, func(i int) bool {
		known := slices.Clone(ops[:i+1])
		for _, op := range ops[i+1:] {
			if op.Input != boxedReads && op.Call <= ops[i].Return {
				known = append(known, op)
			}
		}
		return porcupine.CheckOperationsTimeout(register, known, 5*time.Second) == porcupine.Illegal
	})
	return ops[first]
}
