package coord

import (
	"context"
	"sort"

	"github.com/pairdb/coordinator/ring"
)

// Pruner is the role of a storage node that drops the keys of deleted tenants, and those that have moved away.
//
// A node creates no key of a tenant whose deletion is in its catalog. So a late write cannot undo the pruning of such
// a tenant.
type Pruner interface {
	// Prune visits a limited number of a keyspace's keys in the order of names, and drops those that the request
	// selects, with the effects of CallDrop. It also works on a full disk, and may be repeated.
	// Prune fails with ErrIndexIncomplete while the node cannot list by name.
	Prune(context.Context, PruneRequest) (PruneResponse, error)
}

// PruneRequest is the argument of Pruner.Prune. Without Deleted and Spans, the call only finds the next keyspace.
type PruneRequest struct {
	// Topology is the caller's. The node rejects an older epoch, another cluster, and another ring of the same epoch.
	Topology   TopologyStamp
	Generation uint64 // Generation is checked as in ScanRequest.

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

// PruneResponse is the result of Pruner.Prune, after the drops are committed.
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
