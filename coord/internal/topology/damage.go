package topology

import (
	"maps"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// A token span with corrupt data is rebuilt like a lost disk, except that the node keeps all other keys.
//
//	epoch 5  joint, Discarding: the node has no vote in the span, and deletes the span
//	epoch 6  joint: the span is copied from the other replicas
//	epoch 7  joint, Copied
//	epoch 8  the node votes again
//
// The invariant: whatever the node has acknowledged before deleting the span belongs to an epoch before the epoch
// of the copy, and the copy's scans fence off earlier epochs. A delayed request to delete is either rejected for
// an old epoch, or finds a node that has done nothing in a later epoch.

// LostAt reports whether a migration treats a node's data for a token as lost, with the whole disk or by damage.
func LostAt(m *coord.Migration, id string, token ring.Token) bool {
	if m == nil {
		return false
	}
	return Lost(m, id) || slices.ContainsFunc(m.Damaged[id], func(s ring.Span) bool { return s.Contains(token) })
}

// LostAnywhere reports whether LostAt is true for any token.
func LostAnywhere(m *coord.Migration, id string) bool {
	return Lost(m, id) || (m != nil && m.Damaged[id] != nil)
}

// BeginHealing returns t with m begun as a rebuild of the token spans in which m.Node has corrupt data. Such a rebuild
// never waits in the queue, so as not to hold up other migrations.
func BeginHealing(t *coord.Topology, m coord.Migration, damaged []ring.Span, now time.Time) (coord.Topology, error) {
	m.Kind = coord.MigrationReplace
	m.Partial = true
	m.Joining = new(*t.Node(m.Node))
	m.Damaged = map[string][]ring.Span{m.Node: damaged}
	m.Discarding = true
	queued, err := Queue(t, m)
	if err != nil {
		return coord.Topology{}, err
	}
	queued.Version = t.Version // The calls of Queue and Begin together raise the topology version only once.
	return Begin(&queued, m.ID, now)
}

// WithDamage returns t with more damaged spans of a node in the rebuild in progress.
func WithDamage(t *coord.Topology, id string, damaged []ring.Span) coord.Topology {
	next := NextVersion(t)
	m := next.Current()
	all := map[string][]ring.Span{}
	maps.Copy(all, m.Damaged)
	all[id] = ring.Union(slices.Concat(all[id], damaged), coord.MaxDamagedSpans)
	m.Damaged = all
	m.Discarding = true
	restart(&next)
	return next
}

// WithDiscarded returns t in a new epoch, in which the rebuild stops deleting damaged spans and begins to copy.
func WithDiscarded(t *coord.Topology) coord.Topology {
	next := NextVersion(t)
	next.Current().Discarding = false
	restart(&next)
	return next
}
