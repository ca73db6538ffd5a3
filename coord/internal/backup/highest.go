package backup

import (
	"errors"
	"maps"
	"slices"
	"sync"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/panics"
)

// highest reads the highest version of each key among the replicas that respond. That version may belong to a failed
// write. highest writes nothing back, and so never commits such a version.
type highest struct {
	snapshot coord.SnapshotID // snapshot is what the nodes read, or 0 for their current keys.

	mu     sync.Mutex       // mu guards h.failed during concurrent calls to the storage nodes.
	failed map[string]error // failed maps the id of each node that the export has done without to the last error.
}

func (h *highest) fail(id string, err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.failed == nil {
		h.failed = map[string]error{}
	}
	h.failed[id] = err
}

func (h *highest) failure(id string) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.failed[id]
}

func (h *highest) complete(page *coord.ExportPage) { page.Missing = slices.Sorted(maps.Keys(h.failed)) }

// merge merges the responses to a scan. A former replica receives no writes, so the keys that have moved away from a
// node may have been deleted long ago, and are ignored.
func (h *highest) merge(
	v *cluster.View, tenant *coord.Tenant, responses []cluster.ScanResponse,
) ([]cluster.FoundKey, *coord.Position) {
	var place cluster.Placement
	for i := range responses {
		r := &responses[i]
		r.Page.Items = slices.DeleteFunc(r.Page.Items, func(item coord.ScanItem) bool {
			v.Place(&place, tenant.Keyspace, item.Position.Token, tenant.ReplicationFactor)
			return !slices.Contains(place.Peers(), r.Peer)
		})
	}
	return cluster.MergeScans(responses)
}

// call returns a call that reads a key from a node.
func (h *highest) call(v *cluster.View, p *cluster.Peer, kind coord.CallKind, key *coord.Position) *coord.Call {
	call := v.Call(p, kind, *key)
	call.Snapshot = h.snapshot
	return &call
}

// values returns the highest version of each key, with the value. errs[i] is nil or a *coord.QuorumError, which names
// all nodes that hold that version of window[i]. A newer ring causes a *coord.StaleRingError instead.
func (h *highest) values(v *cluster.View, window []cluster.FoundKey) (all []coord.KeyVersion, errs []error) {
	all = make([]coord.KeyVersion, len(window))
	errs = make([]error, len(window))
	var reads panics.Group
	for i := range window {
		k := &window[i]
		all[i] = coord.KeyVersion{Key: k.Key, Version: coord.Version{Head: k.Newest, Value: k.Value}}
		if !k.Valued && !k.Newest.Tombstone {
			reads.Go(func() { all[i].Version, errs[i] = h.value(v, k) })
		}
	}
	reads.Wait()
	return all, errs
}

func (h *highest) value(v *cluster.View, k *cluster.FoundKey) (coord.Version, error) {
	quorum := &coord.QuorumError{Phase: "read", Level: coord.One, Need: 1}
	for _, p := range k.Holders {
		call := h.call(v, p, coord.CallRead, &k.Position)
		calls := new(cluster.CallGroup)
		calls.Start(p.Replica, call)
		calls.Wait()
		if call.Err == nil || errors.As(call.Err, new(*coord.StaleRingError)) {
			return call.Held, call.Err
		}
		h.fail(p.Node.ID, call.Err)
		quorum.Add(p.Node.ID, call.Err)
	}
	return coord.Version{}, quorum
}
