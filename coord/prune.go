package coord

import (
	"sort"

	"github.com/pairdb/coordinator/ring"
)

// PruneRequest drops the keys of a deleted tenant, or those that have moved away. The node visits a limited number of
// a keyspace's keys in the order of names, and drops the selected ones, with the effects of CallDrop. Without Deleted
// and Spans, it only finds the next keyspace. The request also works on a full disk, and may be repeated.
// It fails with ErrIndexIncomplete while the node cannot list by name.
//
// A node creates no key of a tenant whose deletion is in its catalog. So a late write cannot undo the pruning of such
// a tenant.
type PruneRequest struct {
	returns[PruneResponse]
	// Topology is the caller's. The node rejects an older epoch, another cluster, and another ring of the same epoch.
	Topology TopologyID

	Keyspace string
	Start    string // Start is the lowest name to visit.

	// Deleted selects all keys. The node rejects the request unless its catalog has the tenant's deletion.
	Deleted bool
	// Spans select keys by their tokens. They are sorted and disjoint.
	Spans []ring.Span
	// Since is the Tenant.Since of the replication factor from which Spans follow.
	// The node rejects the request if its catalog has a later one.
	Since uint64
}

// Selects reports whether the request drops the keyspace's keys at a token.
func (r *PruneRequest) Selects(token ring.Token) bool {
	at := sort.Search(len(r.Spans), func(i int) bool { return r.Spans[i].Last >= token })
	return r.Deleted || (at < len(r.Spans) && r.Spans[at].Contains(token))
}

// PruneResponse is the result of a PruneRequest, after the drops are committed.
type PruneResponse struct {
	// Keyspace and Start say where a walk over all keys continues. Keyspace is empty after the last keyspace.
	Keyspace, Start string
	// Incarnation identifies the node's run. A restart may undo the drops of earlier calls.
	Incarnation uint64

	Visited, Dropped int64
	// NodeKeys and KeyspaceBytes estimate what is left on the node, and in the request's keyspace.
	// KeyspaceBytes is 0 while the node is counting.
	NodeKeys, KeyspaceBytes int64
}
