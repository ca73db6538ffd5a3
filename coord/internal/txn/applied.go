package txn

import (
	"slices"

	"github.com/pairdb/coordinator/coord"
)

// changeReport has the calls of coord.TransactionRequest.Applied that are due once a commit has taken effect.
type changeReport []appliedChange

// appliedChange is what one member has done to one key.
type appliedChange struct {
	applied func(key string, version coord.ChangeID, clock coord.Clock) // applied may be nil.
	key     string
	version coord.ChangeID
	clock   coord.Clock
}

// newChangeReport returns nil unless a member asks for a report.
func (d *decision) newChangeReport() (report changeReport) {
	if !slices.ContainsFunc(d.outcomes, func(o outcome) bool { return o.member.Applied != nil }) {
		return nil
	}

	last := make(map[string]int, len(d.changes)) // last has the place in the report of each key's last change.
	for _, o := range d.outcomes {
		if !o.result.Committed {
			continue
		}
		for name, change := range o.changes {
			_, changed := last[name]
			hasEffect := changed || effectOn(&d.b.key(name).state, change).Kind != coord.MutationNone
			if hasEffect && !coord.IsInternalKey(name) {
				last[name] = len(report)
				report = append(report, appliedChange{applied: o.member.Applied, key: name})
			}
		}
	}

	// Only the last change of a key is stored.
	for name, i := range last {
		k := d.b.key(name)
		change := d.changes[name]
		if ballot := d.b.ballotOf(k); ballot.Timestamp != 0 && effectOn(&k.state, change).Kind != coord.MutationNone {
			report[i].version, report[i].clock = k.state.Next(ballot, change.Part)
		}
	}
	return report
}

// sendReport sends the report of an attempt that has committed, or returns it if only the unlocks can complete it.
func (a *attempt) sendReport(committed bool) (incomplete changeReport) {
	switch {
	case !committed:
	case a.named:
		a.report.send()
	default:
		return a.report
	}
	return nil
}

// complete adds the versions that the owner's unlocks have chosen. Each is that of the key's last change alone.
func (r changeReport) complete(chosen map[string]coord.UpdateResult) {
	for i := range slices.Backward(r) {
		result := chosen[r[i].key]
		r[i].version = result.Change
		r[i].clock = result.Clock
		delete(chosen, r[i].key)
	}
}

func (r changeReport) send() {
	for _, c := range r {
		if c.applied != nil {
			c.applied(c.key, c.version, c.clock)
		}
	}
}
