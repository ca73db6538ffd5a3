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
		if change := d.changes[name]; effectOn(&k.state, change).Kind != coord.MutationNone {
			report[i].version, report[i].clock = k.state.Next(d.b.ballotOf(k), change.Part)
		}
	}
	return report
}

func (r changeReport) send() {
	for _, c := range r {
		if c.applied != nil {
			c.applied(c.key, c.version, c.clock)
		}
	}
}
