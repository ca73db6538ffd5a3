package console

import (
	"maps"
	"slices"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// maxArcs limits the arcs in the picture of the ring. A larger ring is drawn with one arc per set of owners.
const maxArcs = 4096

// shownRing is the ring as the page draws it. Arc i runs from Ends[i-1] to Ends[i], in fractions of the ring.
type shownRing struct {
	Epoch uint64    `json:"epoch"`
	Nodes []string  `json:"nodes"`
	Ends  []float64 `json:"ends"`
	// Owners has the nodes whose token ends each arc, as indexes into Nodes. The nodes of a group share their arcs.
	Owners [][]int `json:"owners"`
}

// draw returns the picture of the ring for a status.
func draw(s coord.Status) *shownRing {
	shown := &shownRing{Epoch: s.Epoch}
	owners := map[ring.Token][]int{}
	for i := range s.Nodes {
		n := s.Nodes[i].OnRing()
		if s.Nodes[i].Status != coord.NodeActive {
			continue
		}
		for v := range n.VirtualNodes {
			token := n.Token(v)
			owners[token] = append(owners[token], len(shown.Nodes))
		}
		shown.Nodes = append(shown.Nodes, n.ID)
	}

	for _, token := range slices.Sorted(maps.Keys(owners)) {
		shown.Ends = append(shown.Ends, fraction(token))
		shown.Owners = append(shown.Owners, owners[token])
	}
	if len(shown.Ends) > maxArcs {
		shown.mergeArcs()
	}
	return shown
}

// mergeArcs replaces all arcs with the same owners by one arc of their total length.
func (r *shownRing) mergeArcs() {
	var owners [][]int
	var lengths []float64
	from := r.Ends[len(r.Ends)-1] - 1 // The first arc begins at the last end.
	for i, end := range r.Ends {
		at := slices.IndexFunc(owners, func(known []int) bool { return slices.Equal(known, r.Owners[i]) })
		if at < 0 {
			at = len(owners)
			owners = append(owners, r.Owners[i])
			lengths = append(lengths, 0)
		}
		lengths[at] += end - from
		from = end
	}

	r.Owners = owners
	r.Ends = nil
	end := 0.0
	for _, length := range lengths {
		end += length
		r.Ends = append(r.Ends, end)
	}
}

// fraction returns a token's position on the ring, 0 to 1.
func fraction(t ring.Token) float64 { return float64(t) / (1 << 64) }
