package rebalance

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/protocol"
)

// lowWaterTable contains, for each token range, the highest timestamp of a tombstone that a node has collected, or 0.
type lowWaterTable [1 << coord.RangeBits]int64

// Low-water marks keep new versions above collected tombstones: a write reads the marks from a quorum, and issues
// a version above everything that was collected. When a range moves, the range's marks move as versions do. The
// marks are read at the migration's epoch from enough old replicas to intersect every old quorum, and a quorum of
// the new replicas stores the highest mark before the migration ends. A tombstone that the marks do not cover yet
// is still held by the nodes that were asked. No tombstone is dropped during a migration, so the tombstone is copied.
//
// The horizon (see coord.ForgetRequest) moves with the same quorums, but apart, because it concerns only stamped keys.

// nodeLowWater has the low-water marks that a node holds or must store: the timestamp that new versions in each range
// must exceed (coord.LowWaterMark).
type nodeLowWater struct {
	marks   []coord.LowWaterMark // marks is sorted by range.
	horizon int64
}

type lowWaterByNode map[*cluster.Peer]nodeLowWater

func (m lowWaterByNode) nodes() []*cluster.Peer { return slices.Collect(maps.Keys(m)) }

// movedLowWater returns the low-water marks (timestamps that new versions must exceed) that the new replicas of the
// moving spans must store, computed from the responses of all nodes. Even a node that has responded with a higher mark
// must store the moved mark, because the higher value may have been only a Paxos promise for another key.
func movedLowWater(moves []rangeMove, responses lowWaterByNode) lowWaterByNode {
	held := make(map[*cluster.Peer]*lowWaterTable, len(responses))
	var horizon int64
	for p, a := range responses {
		horizon = max(horizon, a.horizon)
		held[p] = tableOf(a.marks)
	}

	// Any old replica may be the only one that has dropped a tombstone or made a promise. So each new replica gets the
	// highest low-water mark of them all.
	wanted := make(map[*cluster.Peer]*lowWaterTable)
	for _, s := range moves {
		asked := s.asked()
		for r := coord.RangeOf(s.First); r <= coord.RangeOf(s.Last); r++ {
			highest := int64(0)
			for _, p := range asked {
				if t := held[p]; t != nil {
					highest = max(highest, t[r])
				}
			}
			for _, p := range s.new {
				if highest == 0 && horizon == 0 {
					continue
				}
				if wanted[p] == nil {
					wanted[p] = new(lowWaterTable)
				}
				wanted[p][r] = max(wanted[p][r], highest)
			}
		}
	}

	raises := lowWaterByNode{}
	for p, table := range wanted {
		raise := nodeLowWater{horizon: horizon}
		for r, timestamp := range table {
			if timestamp != 0 {
				raise.marks = append(raise.marks, coord.LowWaterMark{Range: uint16(r), Timestamp: timestamp})
			}
		}
		raises[p] = raise
	}
	return raises
}

func tableOf(marks []coord.LowWaterMark) *lowWaterTable {
	t := new(lowWaterTable)
	for _, f := range marks {
		if int(f.Range) < len(t) {
			t[f.Range] = max(t[f.Range], f.Timestamp)
		}
	}
	return t
}

// lowWaterRaised returns an error unless a quorum of the span's new replicas has stored the old replicas' low-water
// marks (timestamps that new versions must exceed). missing are the nodes that have not stored their marks.
func (s *rangeMove) lowWaterRaised(missing []*cluster.Peer) error {
	factors := s.factors
	if s.m.Kind == coord.MigrationResize {
		factors = []int{s.m.To}
	}
	for _, rf := range factors {
		next := cluster.First(s.new, rf)
		need := min(coord.Majority(rf), len(next))
		if have := len(next) - cluster.Common(next, missing); have < need {
			return fmt.Errorf("%w: %d of %d required replicas have raised their low-water marks, of %s",
				coord.ErrReplicaUnavailable, have, need, nodeNames(next))
		}
	}
	return nil
}

// moveLowWater copies the low-water marks (timestamps that new versions must exceed) from the old to the new replicas.
func (cp *streaming) moveLowWater(ctx context.Context, moves []rangeMove) error {
	if cp.LowWaterMoved {
		return nil
	}

	// Without a member of every old quorum, the highest low-water mark could be missing.
	var asked []*cluster.Peer
	for _, s := range moves {
		asked = cluster.Union(asked, s.asked())
	}
	held, failure := cp.raiseLowWater(ctx, asked, nil, fences(cp.m, moves...))
	if err := allFenced(moves, cluster.Among(held.nodes())); err != nil {
		return errors.Join(err, failure)
	}

	raises := movedLowWater(moves, held)
	gaining := slices.DeleteFunc(asked, func(p *cluster.Peer) bool {
		_, gains := raises[p]
		return !gains
	})
	shortfall := func(responded []*cluster.Peer) error {
		missing := cluster.Without(gaining, responded)
		for _, s := range moves {
			if err := s.lowWaterRaised(missing); err != nil {
				return err
			}
		}
		return nil
	}
	enough := func(responded []*cluster.Peer) bool { return shortfall(responded) == nil }
	held, failure = cp.raiseLowWater(ctx, gaining, raises, enough)
	if err := shortfall(held.nodes()); err != nil {
		return errors.Join(err, failure)
	}

	cp.LowWaterMoved = true
	return cp.checkpoint(ctx, true)
}

// raiseLowWater raises the nodes' low-water marks (timestamps that new versions must exceed), and returns each node's
// marks. A node without a raise is only read. failure joins the errors of the nodes that did not respond.
func (cp *streaming) raiseLowWater(
	ctx context.Context, peers []*cluster.Peer, raises lowWaterByNode, enough cluster.Enough,
) (responses lowWaterByNode, failure error) {
	ctx, cancel := context.WithTimeout(ctx, cluster.BackgroundTimeout)
	defer cancel()
	held, errs := cluster.AskEnough(ctx, peers, enough, protocol.MaintenanceStragglerWait,
		func(ctx context.Context, p *cluster.Peer) (nodeLowWater, error) {
			return raises[p].send(ctx, cp.v, p)
		})
	responses = lowWaterByNode{}
	for i, p := range peers {
		if errs[i] == nil {
			responses[p] = held[i]
		} else {
			failure = errors.Join(failure, fmt.Errorf("low-water marks of storage node %s: %w", p.Node.ID, errs[i]))
		}
	}
	return responses, failure
}

func (r nodeLowWater) send(ctx context.Context, v *cluster.View, p *cluster.Peer) (nodeLowWater, error) {
	marks, err := cluster.Ask(ctx, v, p, coord.LowWaterMarksRequest{Raise: r.marks})
	var held coord.ForgetResponse
	if err == nil {
		held, err = cluster.Ask(ctx, v, p, coord.ForgetRequest{Raise: r.horizon})
	}
	return nodeLowWater{marks, held.Horizon}, err
}
