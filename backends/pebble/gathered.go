package pebble

import (
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/pairdb/coordinator/coord"
)

var errGatheredSize = fmt.Errorf("%w: a gathered call must have 1 to %d keys",
	coord.ErrReplicaRejected, coord.MaxGatheredWrites)

// scattering is a gathered call whose parts are in progress, and their coord.Caller.
type scattering struct {
	node       *Node
	whole      *coord.Call
	parts      []coord.Call
	unfinished atomic.Int64
}

// scatter serves a gathered call as one call for each key.
func (n *Node) scatter(call *coord.Call) {
	if call.Round == nil || len(call.Round.Keys) == 0 || len(call.Round.Keys) > coord.MaxGatheredWrites {
		call.Finish(errGatheredSize)
		return
	}

	s, ok := n.scatterings.Get().(*scattering)
	if !ok {
		s = &scattering{node: n}
	}
	keys := len(call.Round.Keys)
	parts := slices.Grow(s.parts, keys)[:keys]
	s.whole = call
	s.parts = parts
	s.unfinished.Store(int64(keys))

	// Once the last part has started, s and call may serve other requests.
	for i := range parts {
		parts[i] = call.Part(i)
		parts[i].Caller = s
		n.dispatch(&parts[i])
	}
}

// Done finishes the gathered call with its last part.
func (s *scattering) Done(*coord.Call) {
	unfinished := s.unfinished.Add(-1)
	if unfinished > 0 {
		return
	}

	whole := s.whole
	err := whole.Join(s.parts)
	s.whole = nil
	s.parts = emptied(s.parts)
	s.node.scatterings.Put(s)
	whole.Finish(err)
}
