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

// A node marks a key whose terms it cannot show. A crowded key has too many. A locked key may have a new value already,
// because a transaction responds before it unlocks. Either can belong anywhere in a query's order.

// evidence is what the nodes have shown of one stretch.
type evidence struct {
	scan      *indexScan
	responses []cluster.ScanResponse
	marked    []coord.Position           // marked has each marked key once.
	markedBy  map[string][]*cluster.Peer // markedBy has the nodes that have marked a key.
}

func (s *indexScan) newEvidence(responses []cluster.ScanResponse) *evidence {
	e := &evidence{scan: s, responses: responses}
	for i := range responses {
		for _, mark := range responses[i].Page.Marks {
			if e.markedBy == nil {
				e.markedBy = map[string][]*cluster.Peer{}
			}
			if !e.isMarked(mark.Key) {
				e.marked = append(e.marked, mark.Position)
			}
			e.markedBy[mark.Key] = append(e.markedBy[mark.Key], responses[i].Peer)
		}
	}
	return e
}

func (e *evidence) isMarked(key string) bool { return e.markedBy[key] != nil }

// quorumLacksEntry reports whether a quorum shows neither an entry, in any version, nor a mark of its key.
func (e *evidence) quorumLacksEntry(entry coord.Position) bool {
	order := e.scan.order()
	compare := func(item coord.ScanItem, at coord.Position) int { return order.Compare(item.Position, at) }
	showing := slices.Clip(e.markedBy[coord.KeyOfEntry(entry.Key)])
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

// placeMarked reads the marked keys, and so learns their places. If a quorum lacks a mark, its entries tell the place.
func (s *indexScan) placeMarked(ctx context.Context, shown *evidence) error {
	var unplaced []candidate
	unknown := coord.KeyMetadata{Size: coord.UnknownSize}
	for _, key := range shown.marked {
		if _, placed := s.placed[key.Key]; !placed && !shown.quorumWithout(shown.markedBy[key.Key], key.Token) {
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
				// All marked values together could fill the memory. Few of them reach the page, and are read again.
				c.value = nil
				c.state = unread
			}
			s.placed[c.key] = *c
		}
		unplaced = unplaced[len(window):]
	}
	return nil
}

// insertPlaced adds the marked keys that belong into a stretch, which begins after a name.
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

var errTooManyMarks = fmt.Errorf("%w: more than %d keys of the prefix are locked or crowded",
	coord.ErrReplicaRejected, coord.MaxMarks)

// maxMarkAttempts limits how often a page without a deadline asks nodes that have too many marks.
const maxMarkAttempts = 16

// endLocks reads the locked keys of a node that has too many marks. That also ends the locks of dead coordinators.
func (s *indexScan) endLocks(ctx context.Context, marks []coord.MarkedKey) error {
	var locked []coord.KeyVersion
	for _, mark := range marks {
		if mark.Locked {
			locked = append(locked, coord.KeyVersion{Key: mark.Key, Undecided: true})
		}
	}
	if len(locked) == 0 {
		return fmt.Errorf("%w: %s cannot serve this prefix, because %d or more of its keys have arrays of over %d "+
			"elements; shorten those, or set scan", coord.ErrIndexNotFound, s.index, coord.MaxMarks, term.MaxElements)
	}
	s.cost.Reads += len(locked)
	return s.Settle(ctx, s.Tenant, locked, true)
}
