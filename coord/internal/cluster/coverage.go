package cluster

import (
	"strings"

	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/ring"
)

// coverage caches the last result of View.Gap: whether a scan that lacks some nodes can miss a write.
type coverage struct {
	rf      int
	missing string
	gap     []*Peer
}

// Gap looks for a key whose replicas can form a majority without any node that responded, so that the scan may
// have missed a write. Gap returns that key's replicas, or nil. rf is the tenant's replication factor.
func (v *View) Gap(rf int, responses []ScanResponse) []*Peer {
	peers := make([]*Peer, len(responses))
	for i := range responses {
		peers[i] = responses[i].Peer
	}
	return v.gap(rf, peers)
}

func (v *View) gap(rf int, peers []*Peer) []*Peer {
	responded := func(p *Peer) bool { return Contains(peers, p) }
	if len(v.Members)-len(peers) <= rf/2 {
		return nil // The missing nodes are too few to be a majority for any key.
	}
	var ids strings.Builder
	for _, p := range v.Members {
		if !responded(p) {
			ids.WriteString(p.Node.ID + "\x00")
		}
	}
	missing := ids.String()
	// The last result is reused, because successive pages of a key listing usually lack the same nodes.
	if last := v.covered.Load(); last != nil && last.rf == rf && last.missing == missing {
		return last.gap
	}
	found := coverage{rf: rf, missing: missing}
	for _, r := range ring.Ranges(v.Ring, rf, v.Ring, rf) {
		have := 0
		for _, n := range r.Old {
			if responded(v.Members[n]) {
				have++
			}
		}
		if have < protocol.Fence(len(r.Old), rf) {
			found.gap = Pick(v.Members, r.Old)
			break
		}
	}
	v.covered.Store(&found)
	return found.gap
}
