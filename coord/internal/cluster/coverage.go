package cluster

import (
	"iter"
	"slices"
	"strings"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/ring"
)

// scanScope describes the keys of a scan, and so decides whose responses the scan needs.
//
// A scan of current keys needs the quorums of a read for every key that could be in its span, because a key that it
// does not find is not read again. Fewer nodes may hold all writes of the scan's epoch, but they may all have missed a
// newer ring, in which other nodes acknowledge writes. When {A,B,C} becomes {A,C,D}, A and B can be cut off while the
// migration ends, and C and D then store a key. Only a majority of {A,C,D} includes a node that rejects the old epoch.
type scanScope struct {
	span ring.Span
	// tokens, unless nil, are those of the only keys in the scan. span then has the first of them.
	tokens *[]ring.Token
	rf     int
	// nextRF is the replication factor after the migration in progress, or 0 if the migration leaves the keys alone.
	nextRF int
	// snapshot is set if the scan reads snapshots. Their ring is known, so it is enough to meet every majority.
	snapshot bool
}

// scopeOf returns the scope of a scan of a keyspace's current keys. rf is the tenant's replication factor.
func (v *View) scopeOf(keyspace string, rf int, span ring.Span) scanScope {
	scope := scanScope{span: span, rf: rf}
	switch m := v.Migration; {
	case m == nil:
	case m.Kind != coord.MigrationResize:
		scope.nextRF = rf
	case m.Keyspace == keyspace:
		scope.nextRF = m.To
	}
	return scope
}

// scopeOfFactor returns the scope of a scan of the current keys of all tenants with the replication factor rf.
func (v *View) scopeOfFactor(rf int) scanScope {
	resized := ""
	if m := v.Migration; m != nil && m.Kind == coord.MigrationResize && m.From == rf {
		resized = m.Keyspace
	}
	return v.scopeOf(resized, rf, ring.Everything())
}

func snapshotScope(rf int) scanScope {
	return scanScope{span: ring.Everything(), rf: rf, snapshot: true}
}

// Covers reports whether every majority of any key's replicas includes one of the given members, so that these members
// together have every write that was acknowledged at quorum in v's ring. rf is the tenant's replication factor.
func (v *View) Covers(rf int, members []*Peer) bool {
	return v.unmetQuorum(snapshotScope(rf), members) == nil
}

// CheckCoverage returns a *coord.QuorumError unless the members without an error cover the ring (see Covers).
// errs[i] is the error of asked[i], and phase says what the members were asked for.
func (v *View) CheckCoverage(phase string, rf int, asked []*Peer, errs []error) error {
	return v.checkQuorums(phase, snapshotScope(rf), asked, errs)
}

// HasQuorums reports whether the peers include the quorums of a read for every key with the replication factor rf.
// If all of them accept v's epoch, no such key was written in a newer ring.
func (v *View) HasQuorums(rf int, peers []*Peer) bool {
	return v.unmetQuorum(v.scopeOfFactor(rf), peers) == nil
}

// HasQuorumsIn is like HasQuorums for the keys of one tenant in a span.
func (v *View) HasQuorumsIn(t *coord.Tenant, span ring.Span, peers []*Peer) bool {
	return v.unmetQuorum(v.scopeOf(t.Keyspace, t.ReplicationFactor, span), peers) == nil
}

// checkQuorums returns a *coord.QuorumError unless the nodes without an error suffice for a scan.
func (v *View) checkQuorums(phase string, scope scanScope, asked []*Peer, errs []error) error {
	unmet := v.unmetQuorum(scope, Succeeded(asked, errs))
	if unmet == nil {
		return nil
	}
	return quorumError(phase, unmet.voters, unmet.need, asked, errs)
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

// scanQuorum is the number of nodes of one replica set that must respond to a scan.
type scanQuorum struct {
	voters []*Peer
	need   int
}

// coverage caches the last result of View.unmetQuorum for the whole ring.
type coverage struct {
	scope     scanScope
	responded string
	unmet     *scanQuorum
}

// unmetQuorum returns a quorum of a scan that the nodes which have responded do not meet, or nil.
func (v *View) unmetQuorum(scope scanScope, responded []*Peer) *scanQuorum {
	if v.missesFew(scope, responded) {
		return nil
	}
	if scope.span != ring.Everything() {
		return v.findUnmetQuorum(scope, responded)
	}

	// The ring has thousands of replica sets, and successive pages of a listing usually lack the same nodes.
	ids := make([]string, len(responded))
	for i, p := range responded {
		ids[i] = p.Node.ID
	}
	slices.Sort(ids)
	found := coverage{scope: scope, responded: strings.Join(ids, "\x00")}
	if last := v.covered.Load(); last != nil && last.scope == scope && last.responded == found.responded {
		return last.unmet
	}
	found.unmet = v.findUnmetQuorum(scope, responded)
	v.covered.Store(&found)
	return found.unmet
}

// missesFew reports whether so few members are missing that even a replica set with all of them keeps its majority.
func (v *View) missesFew(scope scanScope, responded []*Peer) bool {
	few := func(members, voters []*Peer, rf int) bool {
		spare := max(min(rf, len(members))-coord.Majority(rf), 0)
		return len(members)-Common(voters, responded) <= spare
	}
	_, next := v.future()
	return few(v.Members, v.IntactMembers(), scope.rf) && (scope.nextRF == 0 || few(next, next, scope.nextRF))
}

func (v *View) findUnmetQuorum(scope scanScope, responded []*Peer) *scanQuorum {
	for quorum := range v.quorums(scope) {
		if Common(quorum.voters, responded) < quorum.need {
			return &quorum
		}
	}
	return nil
}

// quorums yields the quorum of each current replica set of a scan, and then of each future one. Sets may repeat.
func (v *View) quorums(scope scanScope) iter.Seq[scanQuorum] {
	return func(yield func(scanQuorum) bool) {
		for set := range replicaSets(v.Ring, v.Members, scope, scope.rf) {
			if !yield(v.currentQuorum(scope, set)) {
				return
			}
		}
		if scope.nextRF == 0 {
			return
		}

		next, members := v.future()
		for set := range replicaSets(next, members, scope, scope.nextRF) {
			if !yield(majorityOf(set, scope.nextRF)) {
				return
			}
		}
	}
}

func majorityOf(set []*Peer, rf int) scanQuorum {
	return scanQuorum{voters: set, need: min(coord.Majority(rf), len(set))}
}

// currentQuorum returns the quorum of one current replica set of a scan.
func (v *View) currentQuorum(scope scanScope, set []*Peer) scanQuorum {
	quorum := majorityOf(set, scope.rf)
	quorum.voters = v.intact(set)
	// After a loss, the survivors only have to hold all writes. The future replicas show a newer ring.
	if scope.snapshot || len(quorum.voters) < len(set) {
		quorum.need = protocol.Fence(len(set), scope.rf)
	}
	return quorum
}

// replicaSets yields the replicas of each part of a scope. members are the peers of r's nodes.
func replicaSets(r *ring.Ring, members []*Peer, scope scanScope, rf int) iter.Seq[[]*Peer] {
	return func(yield func([]*Peer) bool) {
		if len(members) == 0 {
			return
		}
		var indexes [coord.MaxReplicationFactor]uint32
		for token := range scope.parts(r) {
			if !yield(Pick(members, r.Replicas(indexes[:0], token, rf))) {
				return
			}
		}
	}
}

// parts yields a token for each part of the scope that can have its own replicas in a ring.
func (s scanScope) parts(r *ring.Ring) iter.Seq[ring.Token] {
	if s.tokens != nil {
		return slices.Values(*s.tokens)
	}
	return func(yield func(ring.Token) bool) {
		for _, piece := range r.Pieces(s.span) {
			if !yield(piece.First) {
				return
			}
		}
	}
}

// voters returns the nodes that count towards any quorum of a scan. The caller must not change the result.
func (v *View) voters(scope scanScope) (nodes []*Peer) {
	if scope.span != ring.Everything() {
		for quorum := range v.quorums(scope) {
			nodes = Union(nodes, quorum.voters)
		}
		return nodes
	}
	if scope.nextRF == 0 {
		return v.IntactMembers()
	}
	_, next := v.future()
	return Union(slices.Clip(v.IntactMembers()), next)
}
