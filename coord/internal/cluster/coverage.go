package cluster

import (
	"slices"
	"strings"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/ring"
)

// coverage caches the last result of View.gap: whether a scan that lacks some nodes can miss a write.
type coverage struct {
	rf      int
	missing string
	gap     []*Peer
}

// Covers reports whether every majority of any key's replicas includes one of the given members, so that these members
// together have every write that was acknowledged at quorum. rf is the tenant's replication factor.
func (v *View) Covers(rf int, members []*Peer) bool { return v.gap(rf, members) == nil }

// CheckCoverage returns a *coord.QuorumError unless the members without an error cover the ring (see Covers).
// errs[i] is the error of asked[i], and phase says what the members were asked for.
func (v *View) CheckCoverage(phase string, rf int, asked []*Peer, errs []error) error {
	gap := v.gap(rf, Succeeded(asked, errs))
	if gap == nil {
		return nil
	}
	return quorumError(phase, gap, protocol.Fence(len(gap), rf), asked, errs)
}

// quorumError describes a replica set of which fewer nodes have responded than needed.
func quorumError(phase string, set []*Peer, need int, asked []*Peer, errs []error) error {
	failed := &coord.QuorumError{Phase: phase, Level: coord.Quorum, Need: need}
	for i, p := range asked {
		switch {
		case !slices.Contains(set, p):
		case errs[i] == nil:
			failed.Have++
		default:
			failed.Add(p.Node.ID, errs[i])
		}
	}
	return failed
}

// Succeeded returns the peers without an error. errs[i] is the error of asked[i].
func Succeeded(asked []*Peer, errs []error) []*Peer {
	peers := make([]*Peer, 0, len(asked))
	for i, p := range asked {
		if errs[i] == nil {
			peers = append(peers, p)
		}
	}
	return peers
}

// gap returns the replicas of a key that can form a majority without any of the peers, or nil.
func (v *View) gap(rf int, peers []*Peer) []*Peer {
	if len(v.Members)-len(peers) <= rf/2 {
		return nil // The missing nodes are too few to be a majority for any key.
	}
	var ids strings.Builder
	for _, p := range Without(v.Members, peers) {
		ids.WriteString(p.Node.ID + "\x00")
	}
	missing := ids.String()
	// The last result is reused, because successive pages of a key listing usually lack the same nodes.
	if last := v.covered.Load(); last != nil && last.rf == rf && last.missing == missing {
		return last.gap
	}
	found := coverage{rf: rf, missing: missing}
	for _, r := range v.ReplicaRanges(ring.Everything(), rf) {
		if Common(r.Replicas, peers) < protocol.Fence(len(r.Replicas), rf) {
			found.gap = r.Replicas
			break
		}
	}
	v.covered.Store(&found)
	return found.gap
}
