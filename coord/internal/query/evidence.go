package query

import (
	"fmt"
	"slices"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/ring"
)

// A key is opaque on a node that cannot show its terms. A crowded key has too many. A locked key may have a new value
// already, because a transaction responds before it unlocks. Either can belong anywhere in an index's order.

// evidence is what some nodes have shown of a stretch of an index.
type evidence struct {
	view      *cluster.View
	tenant    *coord.Tenant
	order     coord.Order
	responses []cluster.ScanResponse

	opaque   []coord.OpaqueKey          // opaque has each opaque key once.
	opaqueOn map[string][]*cluster.Peer // opaqueOn has the nodes on which a key is opaque.
}

func newEvidence(v *cluster.View, t *coord.Tenant, order coord.Order, responses []cluster.ScanResponse) *evidence {
	e := &evidence{view: v, tenant: t, order: order, responses: responses}
	for i := range responses {
		for _, key := range responses[i].Page.Opaque {
			if e.opaqueOn == nil {
				e.opaqueOn = map[string][]*cluster.Peer{}
			}
			if !e.isOpaque(key.Key) {
				e.opaque = append(e.opaque, key)
			}
			e.opaqueOn[key.Key] = append(e.opaqueOn[key.Key], responses[i].Peer)
		}
	}
	return e
}

func (e *evidence) isOpaque(key string) bool { return e.opaqueOn[key] != nil }

// quorumLacksEntry reports whether a quorum lacks an entry in any version, and does not call its key opaque.
func (e *evidence) quorumLacksEntry(entry coord.Position) bool {
	compare := func(item coord.ScanItem, at coord.Position) int { return e.order.Compare(item.Position, at) }
	showing := slices.Clip(e.opaqueOn[coord.KeyOfEntry(entry.Key)])
	for i := range e.responses {
		if _, found := slices.BinarySearchFunc(e.responses[i].Page.Items, entry, compare); found {
			showing = append(showing, e.responses[i].Peer)
		}
	}
	return e.quorumWithout(showing, entry.Token)
}

// quorumWithout reports whether the responses of all other nodes would do for a read of the key at a token.
func (e *evidence) quorumWithout(nodes []*cluster.Peer, token ring.Token) bool {
	others := cluster.Without(cluster.Responders(e.responses), nodes)
	return e.view.HasQuorumsIn(e.tenant, ring.Span{First: token, Last: token}, others)
}

// unknown returns the opaque keys that need a read. If a key is not opaque on a quorum, those entries tell its place.
func (e *evidence) unknown() (keys []coord.OpaqueKey) {
	for _, key := range e.opaque {
		if !e.quorumWithout(e.opaqueOn[key.Key], key.Token) {
			keys = append(keys, key)
		}
	}
	return keys
}

var errTooManyOpaque = fmt.Errorf("%w: more than %d keys of the prefix are locked or crowded",
	coord.ErrReplicaRejected, coord.MaxOpaqueKeys)

func lockedKeys(keys []coord.OpaqueKey) (locked []string) {
	for _, key := range keys {
		if key.Locked {
			locked = append(locked, key.Key)
		}
	}
	return locked
}
