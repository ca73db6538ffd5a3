package topology

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// Rebuilds reports whether a migration rebuilds the data of a lost node.
func Rebuilds(m *coord.Migration) bool {
	return m.Kind == coord.MigrationReplace || (m.Kind == coord.MigrationRemove && m.Force)
}

// Lost reports whether a migration, which may be nil, treats all data of a node as lost.
// Such a node has no vote among the replicas before the change.
func Lost(m *coord.Migration, id string) bool {
	return m != nil && Rebuilds(m) && ((m.Node == id && !m.Partial) || slices.Contains(m.AlsoLost, id))
}

// installDisk gives a member the data directory, address and zone of its replacement, the argument joining.
func installDisk(t *coord.Topology, joining *coord.StorageNode) {
	n := t.Node(joining.ID)
	n.UUID = joining.UUID
	n.Host = joining.Host
	n.Port = joining.Port
	n.CleanupEpoch = 0
	n.CleanupKeyspace = ""
	n.Generation = 0
	n.Zone = cmp.Or(joining.Zone, n.Zone)
}

// restart gives the migration in progress a new epoch, so that no phase of an operation counts responses by two
// different quorum rules. The migration's copy begins again.
func restart(t *coord.Topology) {
	t.Epoch++
	m := t.Current()
	m.Attempt = t.Version
	m.Copied = false
}

// Replacement returns the unfinished migration that replaces the disk of a node, or nil.
func Replacement(t *coord.Topology, id string) *coord.Migration {
	return Unfinished(t, func(m *coord.Migration) bool { return m.Node == id && m.Kind == coord.MigrationReplace })
}

// WithReplacement returns t with another address or another empty disk for a node that is still being replaced.
func WithReplacement(t *coord.Topology, joining coord.StorageNode) coord.Topology {
	next := NextVersion(t)
	m := Replacement(&next, joining.ID)
	if m.Joining.UUID != joining.UUID {
		m.Older = 0 // The replacement disk is empty, so there is no outdated disk copy to clear.
		if m.Partial {
			// Any consent to data loss covered only the old disk's corrupt token spans.
			m.Partial = false
			m.AcceptLoss = false
		}
	}
	m.Joining = &joining
	if Lost(next.Current(), joining.ID) {
		installDisk(&next, &joining)
		restart(&next)
	}
	return next
}

// WithJoiningDisk returns t with another empty disk for a node that is still being added. No rebuild is needed,
// because a quorum of the members has every acknowledged write.
func WithJoiningDisk(t *coord.Topology, joining coord.StorageNode) coord.Topology {
	next := NextVersion(t)
	installDisk(&next, &joining)
	if m := next.Current(); m != nil && m.Node == joining.ID {
		restart(&next)
	}
	return next
}

// AcceptLostDisks returns t with the operator's consent to rebuild a node from whichever replicas are left.
//
// A rebuild needs a survivor of every former quorum, and so waits forever if another member of a quorum has lost
// a disk too. With consent, the rebuild takes over the replacements that wait in the queue, and fills all the new
// disks at the same time. If no replacement waits, one replica of each range is enough from now on.
func AcceptLostDisks(t *coord.Topology, id string, now time.Time) (next coord.Topology, err error) {
	own := Replacement(t, id)
	switch current := t.Current(); {
	case own == nil || (own.Older != 0 && own != current):
		return next, fmt.Errorf("%w: no rebuild of an empty disk of node %q is waiting", coord.ErrMigrationConflict, id)
	case current == nil:
		if next, err = Begin(t, own.ID, now); err != nil {
			return next, err
		}
	case !Rebuilds(current):
		return next, fmt.Errorf("%w: another migration is in progress; first run: coordinator migration cancel %s",
			coord.ErrMigrationConflict, current.ID)
	case current != own && Lost(current, id):
		return *t, nil
	default:
		next = NextVersion(t)
	}

	m := next.Current()
	before := len(m.AlsoLost)
	Unfinished(&next, func(waiting *coord.Migration) bool {
		if waiting.Kind == coord.MigrationReplace && waiting.Older == 0 && !Lost(m, waiting.Node) {
			m.AlsoLost = append(slices.Clip(m.AlsoLost), waiting.Node)
			installDisk(&next, waiting.Joining)
		}
		return false
	})

	m.AcceptLoss = m.AcceptLoss || len(m.AlsoLost) == before
	restart(&next)
	return next, nil
}
