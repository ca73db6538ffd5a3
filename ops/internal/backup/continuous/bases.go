package continuous

import (
	"slices"
	"time"

	"github.com/pairdb/coordinator/ops/internal/backup/archive"
)

const (
	// sideLifetime is how long a backup stays a permitted base although the last backup does not build on it. A node
	// that has missed a daily backup can thus return through an hourly backup of the evening.
	sideLifetime = 2 * time.Hour
	// repeatAfter is the least time between two hourly backups of one hour, or two daily backups of one day.
	repeatAfter = 10 * time.Minute
	// frequentInChain is the most hourly and minute backups that follow a daily backup in a chain.
	frequentInChain = 23 + 59
)

// bases are the backups that a continuous job can build on, in the order in which they were finished.
// All belong to one full backup, and each entry's predecessors are linked.
type bases []*archive.Entry

// chain returns what a restore of the last backup needs.
func (b bases) chain() []*archive.Entry {
	if len(b) == 0 {
		return nil
	}
	return b[len(b)-1].Lineage()
}

// due reports whether a backup of a level is due, because the current chain has none of this hour or day.
//
// When a node returns, a backup may build on an earlier base, and so bypass this period's backup. That one lacks the
// node's mark. So it is made again, or the node would drop out of the chain in the next period.
func (b bases) due(l archive.Level, now time.Time) bool {
	current := func(e *archive.Entry) bool { return e.Label.Level >= l && l.SamePeriod(e.Label.Began, now) }
	recent := func(e *archive.Entry) bool { return current(e) && now.Sub(e.Label.Began) < repeatAfter }
	return !slices.ContainsFunc(b.chain(), current) && !slices.ContainsFunc(b, recent)
}

// permitted returns the bases for a backup of a level, newest first.
func (b bases) permitted(l archive.Level, now time.Time) (manifests []*archive.Manifest) {
	for _, e := range slices.Backward(b) {
		switch {
		case e.Label.Level < l || len(e.Mark) == 0 || e.Depth() >= archive.MaxChainLength:
		case e.Label.Level == archive.Minute && !archive.Hourly.SamePeriod(e.Label.Began, now):
			// Minute backups are removed hour by hour.
		default:
			manifests = append(manifests, e.AsBase())
		}
	}
	return manifests
}

// with returns the bases after a backup has finished.
func (b bases) with(m *archive.Manifest) bases {
	added := &archive.Entry{Manifest: *m, Label: archive.LabelOf(m.Name), Mark: m.Base.Mark}
	if m.Previous == "" {
		return bases{added}
	}
	i := slices.IndexFunc(b, func(e *archive.Entry) bool { return e.Name == m.Previous })
	if i < 0 { // The base was found damaged meanwhile.
		return b
	}
	added.Parent = b[i]
	chain := added.Lineage()
	for _, e := range b {
		e.Base = nil // Only the last backup keeps its tenants in memory.
	}

	now := added.Label.Began
	if added.Label.Level == archive.Daily && archive.Daily.SamePeriod(added.Parent.Label.Began, now) {
		// Repeating the daily backup has brought no node back. So nothing may bypass it and cause another repetition.
		return chain
	}
	return append(slices.DeleteFunc(b, func(e *archive.Entry) bool {
		if e.Label.Level == archive.Minute {
			return added.Label.Level > archive.Minute
		}
		// A daily backup that is still running may build on any earlier daily backup.
		old := now.Sub(e.Label.Began).Abs() > sideLifetime
		return e.Label.Level == archive.Hourly && old && !slices.Contains(chain, e)
	}), added)
}
