package topology

import "github.com/pairdb/coordinator/coord"

// A multi-key round is safe only while its keys keep their replicas, and Begin makes all earlier promises void.
// So a migration takes three epochs:
//
//	epoch 5  draining, on the old ring: transactions take locks, and the earlier promises end or are recovered
//	epoch 6  joint, once nodes that include a member of every quorum have reported no promise in epoch 5
//	epoch 7  the new ring alone
//
// An epoch drains from its beginning to its end, so that all coordinators that use it agree. Any new epoch ends the
// drain, and a later drain needs new reports.

// leastSplitFactor is the lowest replication factor at which a multi-key round can be undecided. A single replica
// stores all versions of a round or none, which decides it. An even factor has no such rounds.
const leastSplitFactor = 3

// NeedsDrain reports whether a migration of t must be preceded by a draining epoch.
func NeedsDrain(t *coord.Topology) bool { return FactorNeedsDrain(t, leastSplitFactor) }

// FactorNeedsDrain reports whether the keys with a replication factor can have undecided multi-key rounds.
func FactorNeedsDrain(t *coord.Topology, rf int) bool {
	return rf%2 == 1 && leastSplitFactor <= rf && rf <= t.Members()
}

// Drain returns t in a new, draining epoch. No migration may be in progress.
func Drain(t *coord.Topology) coord.Topology {
	next := NextVersion(t)
	next.Epoch++
	next.DrainEpoch = next.Epoch
	return next
}

// EndDrain returns t in a new epoch, in which transactions make promises again although no migration has followed.
func EndDrain(t *coord.Topology) coord.Topology {
	next := NextVersion(t)
	next.Epoch++
	return next
}

// WithStalledDrain returns t with a note that a pending migration is held up by the promises of the draining epoch.
func WithStalledDrain(t *coord.Topology, id string) coord.Topology {
	next := NextVersion(t)
	next.Migration(id).StalledDrain = t.Epoch
	next.Migration(id).PausedFor = ""
	return next
}

// DrainStalls reports whether m is a pending migration that promises hold up.
func DrainStalls(t *coord.Topology, m *coord.Migration) bool {
	return m.Status == coord.MigrationPending && t.DrainsPromises() && m.StalledDrain == t.Epoch
}

// checkDrain returns a coord.ErrInvariant if the step from t to next could overrule a part of a transaction.
func checkDrain(t, next *coord.Topology) error {
	if next.Epoch == t.Epoch && next.DrainsPromises() != t.DrainsPromises() {
		return coord.Invariant("topology %d begins or ends a drain within epoch %d", next.Version, t.Epoch)
	}

	m := next.Current()
	if before := t.Current(); m == nil || (before != nil && before.ID == m.ID) || !NeedsDrain(t) {
		return nil
	}
	// Without a majority of the disks, no promise can be recovered. Only an operator can give those up.
	lossAccepted := m.AcceptLoss || len(m.AlsoLost) > 0
	if !t.DrainsPromises() && !lossAccepted {
		return coord.Invariant("migration %s begins without a draining epoch", m.ID)
	}
	return nil
}
