package query

import (
	"context"
	"fmt"
	"slices"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/term"
	"github.com/pairdb/coordinator/ring"
)

// A key is opaque on a node that cannot show its terms. A crowded key has too many. A locked key may have a new value
// already, because a transaction responds before it unlocks. Either can belong anywhere in a query's order.

// evidence is what the nodes have shown of one stretch.
type evidence struct {
	scan      *indexScan
	responses []cluster.ScanResponse
	opaque    []coord.Position           // opaque has each opaque key once.
	opaqueOn  map[string][]*cluster.Peer // opaqueOn has the nodes on which a key is opaque.
}

func (s *indexScan) newEvidence(responses []cluster.ScanResponse) *evidence {
	e := &evidence{scan: s, responses: responses}
	for i := range responses {
		for _, key := range responses[i].Page.Opaque {
			if e.opaqueOn == nil {
				e.opaqueOn = map[string][]*cluster.Peer{}
			}
			if !e.isOpaque(key.Key) {
				e.opaque = append(e.opaque, key.Position)
			}
			e.opaqueOn[key.Key] = append(e.opaqueOn[key.Key], responses[i].Peer)
		}
	}
	return e
}

func (e *evidence) isOpaque(key string) bool { return e.opaqueOn[key] != nil }

// quorumLacksEntry reports whether a quorum lacks an entry in any version, and does not call its key opaque.
func (e *evidence) quorumLacksEntry(entry coord.Position) bool {
	order := e.scan.order()
	compare := func(item coord.ScanItem, at coord.Position) int { return order.Compare(item.Position, at) }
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
	return e.scan.members.View.HasQuorumsIn(e.scan.tenant, ring.Span{First: token, Last: token}, others)
}

// placeOpaque reads the opaque keys, and so learns their places. If a key is not opaque on a quorum, the entries of
// that quorum tell its place.
func (s *indexScan) placeOpaque(ctx context.Context, shown *evidence) error {
	var unplaced []candidate
	unknown := coord.KeyMetadata{Size: coord.UnknownSize}
	for _, key := range shown.opaque {
		if _, placed := s.placed[key.Key]; !placed && !shown.quorumWithout(shown.opaqueOn[key.Key], key.Token) {
			unplaced = append(unplaced, candidate{key: key.Key, KeyMetadata: unknown})
		}
	}
	if len(unplaced) > 0 && s.placed == nil {
		s.placed = map[string]candidate{}
	}

	for len(unplaced) > 0 {
		window := s.nextReads(unplaced)
		if err := s.read(ctx, window); err != nil {
			return err
		}
		for _, c := range window {
			if len(c.value) > coord.ShortValueBytes {
				// The values of all opaque keys together could fill the memory.
				// Few of them reach the page, and are read again.
				c.value = nil
				c.state = unread
			}
			s.placed[c.key] = *c
		}
		unplaced = unplaced[len(window):]
	}
	return nil
}

// insertPlaced adds the opaque keys that belong into a stretch, which begins after a name.
func (s *indexScan) insertPlaced(into *stretch, after string) {
	if len(s.placed) == 0 {
		return
	}
	compare := func(a, b string) int { return s.order().Compare(coord.Position{Key: a}, coord.Position{Key: b}) }

	// A cursor at a replaced entry would also pass the placed key of the same name.
	into.candidates = slices.DeleteFunc(into.candidates, func(c candidate) bool { return c.state == rejected })
	for _, c := range s.placed {
		earlier := after != "" && compare(c.name, after) <= 0
		later := into.end != "" && compare(c.name, into.end) > 0
		if c.state != rejected && !earlier && !later {
			into.candidates = append(into.candidates, c)
		}
	}
	slices.SortFunc(into.candidates, func(a, b candidate) int { return compare(a.name, b.name) })
}

var errTooManyOpaque = fmt.Errorf("%w: more than %d keys of the prefix are locked or crowded",
	coord.ErrReplicaRejected, coord.MaxOpaqueKeys)

// maxOpaqueAttempts limits how often a page without a deadline asks nodes that have too many opaque keys.
const maxOpaqueAttempts = 16

// endLocks reads the locked keys of a node that has too many opaque keys.
// That also ends the locks of dead coordinators.
func (s *indexScan) endLocks(ctx context.Context, keys []coord.OpaqueKey) error {
	var locked []coord.KeyVersion
	for _, key := range keys {
		if key.Locked {
			locked = append(locked, coord.KeyVersion{Key: key.Key, Undecided: true})
		}
	}
	if len(locked) == 0 {
		return fmt.Errorf("%w: %s cannot serve this prefix, because %d or more of its keys have arrays of over %d "+
			"elements; shorten those, or set scan",
			coord.ErrIndexNotFound, s.index, coord.MaxOpaqueKeys, term.MaxElements)
	}
	s.cost.Reads += len(locked)
	return s.Settle(ctx, s.Tenant, locked, true)
}
