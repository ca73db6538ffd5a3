package rebalance

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/protocol"
)

// markTable contains, for each token range, the highest timestamp of a tombstone that a node has collected, or 0.
type markTable [1 << coord.RangeBits]int64

// Low-water marks keep new versions above collected tombstones: a write reads the marks from a quorum, and issues
// a version above everything that was collected. When a range moves, the range's marks move as versions do. The
// marks are read at the migration's epoch from enough old replicas to intersect every old quorum, and a quorum of
// the new replicas stores the highest mark before the migration ends. A tombstone that the marks do not cover yet
// is still held by the nodes that were asked. No tombstone is dropped during a migration, so the tombstone is copied.
//
// The horizon (see coord.Forgetter) moves with the same quorums, but apart, because it concerns only stamped keys.

// markResponse contains a node's low-water marks: the highest timestamp of a collected tombstone in each range.
type markResponse struct {
	peer    *cluster.Peer
	marks   []coord.LowWaterMark
	horizon int64
}

// markRaise tells a new replica which timestamp new versions in each range must at least exceed (coord.LowWaterMark).
type markRaise struct {
	peer    *cluster.Peer
	marks   []coord.LowWaterMark // marks is sorted by range.
	horizon int64
}

// movedMarks returns the low-water marks (timestamps that new versions must exceed) that the new replicas of the moving
// spans must store, computed from the responses of all nodes. Even a node that has responded with a higher mark must
// store the moved mark, because the higher value may have been only a Paxos promise for another key.
func movedMarks(moves []rangeMove, m *coord.Migration, responses []markResponse) (raises []markRaise) {
	held := make(map[*cluster.Peer]*markTable, len(responses))
	var horizon int64
	for _, a := range responses {
		horizon = max(horizon, a.horizon)
		held[a.peer] = tableOf(a.marks)
	}
	wanted := make(map[*cluster.Peer]*markTable)
	var gaining []*cluster.Peer
	for i := range moves {
		s := &moves[i]
		asked := s.asked(m)
		for r := coord.RangeOf(s.First); ; r++ {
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
					wanted[p] = new(markTable)
					gaining = append(gaining, p)
				}
				wanted[p][r] = max(wanted[p][r], highest)
			}
			if r == coord.RangeOf(s.Last) {
				break
			}
		}
	}
	for _, p := range gaining {
		raise := markRaise{peer: p, horizon: horizon}
		for r, timestamp := range wanted[p] {
			if timestamp != 0 {
				raise.marks = append(raise.marks, coord.LowWaterMark{Range: uint16(r), Timestamp: timestamp})
			}
		}
		raises = append(raises, raise)
	}
	return raises
}

func tableOf(marks []coord.LowWaterMark) *markTable {
	t := new(markTable)
	for _, f := range marks {
		if int(f.Range) < len(t) {
			t[f.Range] = max(t[f.Range], f.Timestamp)
		}
	}
	return t
}

// marksRaised returns an error unless a quorum of the span's new replicas has stored the old replicas' low-water marks
// (timestamps that new versions must exceed). factors are the replication factors before the change.
func (s *rangeMove) marksRaised(m *coord.Migration, factors []int, raised func(*cluster.Peer) bool) error {
	if m.Kind == coord.MigrationResize {
		factors = []int{m.To}
	}
	for _, rf := range factors {
		next, have := cluster.First(s.new, rf), 0
		need := min(coord.Majority(rf), len(next))
		for _, p := range next {
			if raised(p) {
				have++
			}
		}
		if have < need {
			return fmt.Errorf("%w: %d of %d required replicas have raised their low-water marks, of %s",
				coord.ErrReplicaUnavailable, have, need, nodeNames(next))
		}
	}
	return nil
}

// everyone returns all nodes that may hold data of the token spans that a migration moves.
func everyone(moves []rangeMove, m *coord.Migration) (all []*cluster.Peer) {
	for i := range moves {
		for _, p := range moves[i].asked(m) {
			if !cluster.Contains(all, p) {
				all = append(all, p)
			}
		}
	}
	return all
}

// moveMarks copies the low-water marks (timestamps that new versions must exceed) from the old to the new replicas.
func (cp *streaming) moveMarks(ctx context.Context, moves []rangeMove) error {
	if cp.MarksMoved {
		return nil
	}
	var ask []markRaise
	for _, p := range everyone(moves, cp.m) {
		ask = append(ask, markRaise{peer: p})
	}
	responses, failure := raiseMarks(ctx, cp.v.Topology.Epoch, ask, cp.fences(moves...))
	responded := respondedBy(responses)
	for i := range moves {
		if err := moves[i].fenced(cp.m, cp.factors, responded); err != nil {
			return errors.Join(err, failure)
		}
	}
	raises := movedMarks(moves, cp.m, responses)
	shortfall := func(responded func(*cluster.Peer) bool) error {
		for i := range moves {
			if err := moves[i].marksRaised(cp.m, cp.factors, raisedBy(raises, responded)); err != nil {
				return err
			}
		}
		return nil
	}
	responses, failure = raiseMarks(ctx, cp.v.Topology.Epoch, raises, func(peers []*cluster.Peer) bool {
		return shortfall(func(p *cluster.Peer) bool { return cluster.Contains(peers, p) }) == nil
	})
	if err := shortfall(respondedBy(responses)); err != nil {
		return errors.Join(err, failure)
	}
	cp.MarksMoved = true
	return cp.checkpoint(ctx, true)
}

// respondedBy returns a function that reports whether a peer has responded.
func respondedBy(responses []markResponse) func(*cluster.Peer) bool {
	return func(p *cluster.Peer) bool {
		return slices.ContainsFunc(responses, func(a markResponse) bool { return a.peer == p })
	}
}

// raisedBy returns a function that reports whether a peer has stored the low-water marks that raises has for it, if any.
func raisedBy(raises []markRaise, responded func(*cluster.Peer) bool) func(*cluster.Peer) bool {
	return func(p *cluster.Peer) bool {
		return responded(p) || !slices.ContainsFunc(raises, func(r markRaise) bool { return r.peer == p })
	}
}

// raiseMarks raises the nodes' low-water marks (timestamps that new versions must exceed), and returns each node's
// marks. A markRaise without marks only reads. failure joins the errors of the nodes that did not respond.
func raiseMarks(
	ctx context.Context, epoch uint64, raises []markRaise, enough cluster.Enough,
) (responses []markResponse, failure error) {
	ctx, cancel := context.WithTimeout(ctx, cluster.BackgroundTimeout)
	defer cancel()
	peers := make([]*cluster.Peer, len(raises))
	raise := make(map[*cluster.Peer]markRaise, len(raises))
	for i, r := range raises {
		peers[i], raise[r.peer] = r.peer, r
	}
	held, errs := cluster.AskEnough(ctx, peers, enough, protocol.MaintenanceStragglerWait,
		func(ctx context.Context, p *cluster.Peer) (markResponse, error) { return raise[p].send(ctx, epoch) })
	for i, r := range raises {
		if errs[i] == nil {
			responses = append(responses, held[i])
		} else {
			failure = errors.Join(failure,
				fmt.Errorf("low-water marks of storage node %s: %w", r.peer.Node.ID, errs[i]))
		}
	}
	return responses, failure
}

func (r markRaise) send(ctx context.Context, epoch uint64) (markResponse, error) {
	node, generation := r.peer.Replica, r.peer.Disk.Generation()
	marks, err := node.LowWaterMarks(ctx, epoch, generation, r.marks)
	var held coord.ForgetResponse
	if err == nil && coord.ClusterVersionOf(epoch) >= coord.ClusterVersion3 {
		held, err = node.Forget(ctx, coord.ForgetRequest{Epoch: epoch, Generation: generation, Raise: r.horizon})
	}
	return markResponse{r.peer, marks, held.Horizon}, err
}
