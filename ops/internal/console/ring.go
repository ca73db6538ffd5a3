package console

import (
	"cmp"
	"slices"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// maxArcs limits the arcs in the picture of the ring. A larger ring is drawn with one arc per node.
const maxArcs = 4096

// shownRing is the ring as the page draws it. Arc i runs from Ends[i-1] to Ends[i], in fractions of the ring.
type shownRing struct {
	Epoch uint64    `json:"epoch"`
	Nodes []string  `json:"nodes"`
	Share []float64 `json:"share"` // Share is the fraction of tokens for which each node is the first replica.
	Ends  []float64 `json:"ends"`
	Owner []int     `json:"owner"` // Owner holds each arc's node, as an index into Nodes.
}

// draw returns the picture of the ring for a status.
func draw(s coord.Status) *shownRing {
	type place struct {
		token ring.Token
		node  int
	}
	var places []place
	shown := &shownRing{Epoch: s.Epoch}
	for i := range s.Nodes {
		n := &s.Nodes[i]
		if n.Status != coord.NodeActive {
			continue
		}
		for v := range n.VirtualNodes {
			places = append(places, place{n.OnRing().Token(v), len(shown.Nodes)})
		}
		shown.Nodes = append(shown.Nodes, n.ID)
	}
	slices.SortFunc(places, func(a, b place) int {
		return cmp.Or(cmp.Compare(a.token, b.token), cmp.Compare(a.node, b.node))
	})
	shown.Share = make([]float64, len(shown.Nodes))
	for i, p := range places {
		before := places[(i+len(places)-1)%len(places)].token
		part := float64(p.token-before) / (1 << 64) // The subtraction wraps around for the first token.
		if len(places) == 1 {
			part = 1
		}
		shown.Share[p.node] += part
	}
	if len(places) > maxArcs {
		end := 0.0
		for node, share := range shown.Share {
			end += share
			shown.Ends = append(shown.Ends, end)
			shown.Owner = append(shown.Owner, node)
		}
		return shown
	}
	for _, p := range places {
		shown.Ends = append(shown.Ends, fraction(p.token))
		shown.Owner = append(shown.Owner, p.node)
	}
	return shown
}

// fraction returns a token's position on the ring, 0 to 1.
func fraction(t ring.Token) float64 { return float64(t) / (1 << 64) }
