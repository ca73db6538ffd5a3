package engine

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/mutant"
)

// floorTable contains a node's floors by range. A range without a floor has 0.
type floorTable [1 << coord.RangeBits]int64

// Floors protect new versions from deleted ones. A write reads the floors from
// a quorum, and issues a version above everything that was collected. When a
// range moves, its floors move like versions do: they are read at the change's
// epoch from enough old replicas that every old quorum includes one of them,
// and stored by a quorum of the new replicas before the change ends. The
// greatest floor counts. A tombstone that is not yet part of these floors is
// still held by the nodes that were asked. They cannot drop it before the
// change ends, so it is copied.

// floorAnswer contains the floors that a node returned.
type floorAnswer struct {
	peer   *peer
	floors []coord.LowWaterMark
}

// floorRaise contains the floors that a new replica must have at least.
type floorRaise struct {
	peer   *peer
	floors []coord.LowWaterMark // sorted by range
}

// movedFloors returns the floors that the new replicas of spans must adopt,
// computed from the answers of all nodes. Even a node that has answered with a
// greater floor must adopt it, because that may have been a promise for another key.
func movedFloors(shifts []shift, m *coord.Migration, answers []floorAnswer) (raises []floorRaise) {
	held := make(map[*peer]*floorTable, len(answers))
	for _, a := range answers {
		held[a.peer] = tableOf(a.floors)
	}
	wanted := make(map[*peer]*floorTable)
	var gaining []*peer
	for i := range shifts {
		s := &shifts[i]
		asked := s.asked(m)
		for r := coord.RangeOf(s.First); ; r++ {
			highest := int64(0)
			for _, p := range asked {
				if t := held[p]; t != nil {
					highest = max(highest, t[r])
				}
			}
			for _, p := range s.new {
				if highest == 0 {
					continue
				}
				if wanted[p] == nil {
					wanted[p] = new(floorTable)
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
		raise := floorRaise{peer: p}
		for r, timestamp := range wanted[p] {
			if timestamp != 0 {
				raise.floors = append(raise.floors, coord.LowWaterMark{Range: uint16(r), Timestamp: timestamp})
			}
		}
		raises = append(raises, raise)
	}
	return raises
}

func tableOf(floors []coord.LowWaterMark) *floorTable {
	t := new(floorTable)
	for _, f := range floors {
		if int(f.Range) < len(t) {
			t[f.Range] = max(t[f.Range], f.Timestamp)
		}
	}
	return t
}

// floored returns an error unless the nodes that have raised their floors are
// a quorum of the replicas after the change. Factors are the replication
// factors before the change.
func (s *shift) floored(m *coord.Migration, factors []int, raised func(*peer) bool) error {
	if m.Kind == coord.MigrationResize {
		factors = []int{m.To}
	}
	for _, rf := range factors {
		next, have := first(s.new, rf), 0
		need := min(coord.Majority(rf), len(next))
		for _, p := range next {
			if raised(p) {
				have++
			}
		}
		if have < need {
			return fmt.Errorf("%w: %d of %d required replicas have raised their floors, of %s", coord.ErrReplicaUnavailable, have, need, nodeNames(next))
		}
	}
	return nil
}

// everyone returns all nodes that may hold data of the spans.
func everyone(shifts []shift, m *coord.Migration) (all []*peer) {
	for i := range shifts {
		for _, p := range shifts[i].asked(m) {
			if !contains(all, p) {
				all = append(all, p)
			}
		}
	}
	return all
}

// moveFloors passes the floors of the old replicas to the new ones.
func (cp *copying) moveFloors(ctx context.Context, shifts []shift) error {
	if cp.Floors || mutant.Planted == mutant.FloorsLeft {
		return nil
	}
	var ask []floorRaise
	for _, p := range everyone(shifts, cp.m) {
		ask = append(ask, floorRaise{peer: p})
	}
	answers, failure := raiseFloors(ctx, cp.v.topology.Epoch, ask)
	answered := answeredBy(answers)
	for i := range shifts {
		if err := shifts[i].fenced(cp.m, cp.factors, answered); err != nil {
			return errors.Join(err, failure)
		}
	}
	raises := movedFloors(shifts, cp.m, answers)
	answers, failure = raiseFloors(ctx, cp.v.topology.Epoch, raises)
	raised := raisedBy(raises, answers)
	for i := range shifts {
		if err := shifts[i].floored(cp.m, cp.factors, raised); err != nil {
			return errors.Join(err, failure)
		}
	}
	cp.Floors = true
	return cp.checkpoint(ctx, true)
}

// answeredBy returns a function that reports whether a peer has answered.
func answeredBy(answers []floorAnswer) func(*peer) bool {
	return func(p *peer) bool {
		return slices.ContainsFunc(answers, func(a floorAnswer) bool { return a.peer == p })
	}
}

// raisedBy returns a function that reports whether a peer has all floors that
// it needs.
func raisedBy(raises []floorRaise, answers []floorAnswer) func(*peer) bool {
	answered := answeredBy(answers)
	return func(p *peer) bool {
		return answered(p) || !slices.ContainsFunc(raises, func(r floorRaise) bool { return r.peer == p })
	}
}

// raiseFloors raises the floors of nodes, or only reads them if there is
// nothing to raise. It returns the answers, and the errors of the nodes that
// did not answer.
func raiseFloors(ctx context.Context, epoch uint64, raises []floorRaise) (answers []floorAnswer, failure error) {
	ctx, cancel := context.WithTimeout(ctx, migrationTimeout)
	defer cancel()
	peers := make([]*peer, len(raises))
	raise := make(map[*peer][]coord.LowWaterMark, len(raises))
	for i, r := range raises {
		peers[i], raise[r.peer] = r.peer, r.floors
	}
	floors, errs := askEach(peers, func(p *peer) ([]coord.LowWaterMark, error) {
		return p.replica.LowWaterMarks(ctx, epoch, p.disk.generation(), raise[p])
	})
	for i, r := range raises {
		if errs[i] == nil {
			answers = append(answers, floorAnswer{r.peer, floors[i]})
		} else {
			failure = errors.Join(failure, fmt.Errorf("floors of storage node %s: %w", r.peer.node.ID, errs[i]))
		}
	}
	return answers, failure
}
