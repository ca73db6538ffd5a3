package protocol

import (
	"errors"

	"github.com/pairdb/coordinator/coord"
)

// reserveFor returns why a version that operation m sends may use the disk space that a full replica keeps free.
func reserveFor(m Machine, phase Phase) coord.Reserve {
	switch m := m.(type) {
	case *Update:
		return m.reserve()
	case *Write:
		return m.proposer.reserve(true)
	case *Read:
		return m.reserve(phase)
	}
	return coord.ReserveNone
}

// reserveOfDeletion returns the reserve of a change that adds no data. frees is coord.Mutation.Frees.
func reserveOfDeletion(frees bool, epoch uint64) coord.Reserve {
	if frees && coord.ClusterVersionOf(epoch) >= coord.ClusterVersion9 {
		return coord.ReserveToFree
	}
	return coord.ReserveForDeletion
}

// reserve returns why an update's proposal may use the disk space that a full replica keeps free.
func (u *Update) reserve() coord.Reserve {
	reserve := u.proposer.reserve(u.addsData)
	if reserve != coord.ReserveForDeletion {
		return reserve
	}
	// A lock that could not be removed would keep its key from being read.
	round := &u.proposer.round
	unlocks := round.found.Lock != nil && round.proposal.Lock == nil
	return reserveOfDeletion(u.frees || unlocks, u.Epoch)
}

// reserve returns why a read's write-back or proposal may use the disk space that a full replica keeps free.
func (r *Read) reserve(phase Phase) coord.Reserve {
	switch {
	case !r.clientWaits():
		return coord.ReserveNone // Repairs and migrations would use up the space that clients' reads need.
	case phase == PhasePropose:
		return r.proposer.reserve(true)
	case r.stage == readWritingBack && r.triedReserves != 0:
		return coord.ReserveForRead
	}
	return coord.ReserveNone
}

// reserve returns why a Paxos proposal may use the disk space that a full replica keeps free.
// adds is set if a change would store new data.
func (p *proposer) reserve(adds bool) coord.Reserve {
	switch {
	case p.changes && adds:
		return coord.ReserveNone
	case p.changes || p.round.proposal.Lock != p.round.found.Lock:
		return coord.ReserveForDeletion
	}
	return coord.ReserveForRead
}

// clientWaits reports whether a client's request depends on the read.
func (r *Read) clientWaits() bool {
	return r.mode == ModeRead || (r.transfer != nil && r.transfer.Awaited)
}

// untriedReserves returns the replicas that have rejected the write-back for a full disk, and may yet accept it into
// the space that they keep free.
func (r *Read) untriedReserves() Set {
	if !r.clientWaits() {
		return 0
	}
	var full Set
	for i := range (r.repairs.tally.no &^ r.triedReserves).all() {
		if errors.Is(r.repairs.errs[i], coord.ErrDiskFull) {
			full = full.With(i)
		}
	}
	return full
}

// useReserves repeats the write-back on full replicas, which may now use the space that they keep free. That is the
// last resort, after the others have failed or stayed silent. Otherwise reads would copy every new value to a single
// full replica.
func (r *Read) useReserves(full Set, now Instant, fx *Effects) {
	r.giveUp = 0
	r.triedReserves |= full
	for i := range full.all() {
		r.repairAgain(i, fx)
	}
	r.decideWriteBack(now, fx) // Other rejections may still stand in the way.
}
