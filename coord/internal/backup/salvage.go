package backup

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/coord/internal/topology"
	"github.com/pairdb/coordinator/ring"
)

// salvage reads without a quorum, for an export that accepts data loss. For each key, salvage returns the highest
// version among the replicas that respond. That version may be lower than an acknowledged version, or belong to a
// failed write. salvage writes nothing back, and so never commits such a version.
type salvage struct {
	mu     sync.Mutex       // mu guards s.failed during concurrent calls to the storage nodes.
	failed map[string]error // failed maps the id of each failed node to the last error.
}

func (s *salvage) fail(p *cluster.Peer, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.failed[p.Node.ID] = err
}

// missing returns the ids of the nodes that have failed, sorted.
func (s *salvage) missing() []string { return slices.Sorted(maps.Keys(s.failed)) }

// list returns the next keys. list fails if no node responds, or only nodes with replaced disks, because the result
// would look like a tenant without keys.
func (s *salvage) list(ctx context.Context, v *cluster.View, tenant *coord.Tenant, req coord.ScanRequest) ([]cluster.FoundKey, *coord.Position, error) {
	peers := slices.Clone(v.Members)
	for _, p := range v.NextMembers {
		if !cluster.Contains(peers, p) {
			peers = append(peers, p)
		}
	}
	pages, errs := make([]coord.ScanPage, len(peers)), make([]error, len(peers))
	var all sync.WaitGroup
	for i, p := range peers {
		all.Go(func() {
			if pages[i], errs[i] = s.scan(ctx, p, req); errors.Is(errs[i], coord.ErrCorrupt) {
				s.fail(p, errs[i])
				pages[i], errs[i] = s.scanAroundDamage(ctx, p, req)
			}
		})
	}
	all.Wait()
	if ctx.Err() != nil {
		return nil, nil, cluster.AbandonError(ctx)
	}
	quorum := &coord.QuorumError{Phase: "list keys", Level: coord.One, Need: 1}
	var responses []cluster.ScanResponse
	for i, p := range peers {
		if errors.As(errs[i], new(*coord.StaleRingError)) {
			return nil, nil, errs[i]
		}
		if errs[i] != nil {
			s.fail(p, errs[i])
			quorum.Replicas = append(quorum.Replicas, coord.ReplicaError{Node: p.Node.ID, Err: errs[i]})
			continue
		}
		if !topology.Lost(v.Migration, p.Node.ID) {
			quorum.Have++
		}
		pages[i].Items = owned(v, tenant, p, pages[i].Items)
		responses = append(responses, cluster.ScanResponse{Peer: p, Page: pages[i]})
	}
	if quorum.Have == 0 {
		return nil, nil, quorum
	}
	found, next := cluster.MergeScans(responses)
	return found, next, nil
}

// errSilent marks a node that has timed out. Such a node is not asked again, so as not to delay every page.
var errSilent = errors.New("no response in time")

// scan asks a node for a page of keys, and retries while the node may be restarting, unless an earlier scan gave up.
func (s *salvage) scan(ctx context.Context, p *cluster.Peer, req coord.ScanRequest) (page coord.ScanPage, err error) {
	s.mu.Lock()
	before := s.failed[p.Node.ID]
	s.mu.Unlock()
	if errors.Is(before, errSilent) {
		return page, before
	}
	ctx, cancel := context.WithTimeout(ctx, cluster.BackgroundTimeout)
	defer cancel()
	for ends := time.Now().Add(protocol.RetryLimit); ctx.Err() == nil; {
		if err = p.Unavailable(); err == nil {
			page, err = p.Scan(ctx, req)
		}
		if err != nil && ctx.Err() != nil {
			break
		}
		restarting := errors.Is(err, coord.ErrReplicaUnavailable) && !errors.Is(err, coord.ErrCorrupt)
		if !restarting || before != nil && !errors.Is(before, coord.ErrCorrupt) || time.Now().After(ends) {
			return page, err
		}
		backoff.Sleep(ctx, protocol.PollMax)
	}
	return page, errSilent
}

// scanAroundDamage returns a page of keys that ends before a corrupt block on the node's disk. scanAroundDamage tries
// ever narrower token spans, and skips the narrowest span if that span is damaged too. So the export gets past the
// block, and omits little more than the block's keys.
func (s *salvage) scanAroundDamage(ctx context.Context, p *cluster.Peer, req coord.ScanRequest) (page coord.ScanPage, err error) {
	end := req.Span.Last
	if req.After != nil {
		req.Span.First = req.After.Token
	}
	for _, bits := range []int{4, 8, 12} { // Each try scans a smaller token span, at most 2^-bits of the ring.
		req.Span.Last = req.Span.First | ^ring.Token(0)>>bits
		if page, err = s.scan(ctx, p, req); !errors.Is(err, coord.ErrCorrupt) {
			break
		}
		page, err = coord.ScanPage{}, nil
	}
	if page.Next == nil && req.Span.Last < end {
		page.Next = &coord.Position{Token: req.Span.Last + 1} // The next page begins just after the span that was scanned or skipped.
	}
	return page, err
}

// owned removes the items whose keys have moved away from p. A former replica receives no writes, so such keys
// may have been deleted long ago.
func owned(v *cluster.View, tenant *coord.Tenant, p *cluster.Peer, items []coord.ScanItem) []coord.ScanItem {
	var place cluster.Placement
	return slices.DeleteFunc(items, func(item coord.ScanItem) bool {
		v.Place(&place, tenant.Keyspace, item.Position.Token, tenant.ReplicationFactor)
		return !cluster.Contains(place.Peers(), p)
	})
}

// versions reads each key from a node that has listed the key's highest version. If no such node responds,
// versions fails, so that the export continues with a new listing. A value that is damaged on all such nodes gets
// the zero version.
func (s *salvage) versions(v *cluster.View, window []cluster.FoundKey) ([]coord.KeyVersion, error) {
	all, errs := make([]coord.KeyVersion, len(window)), make([]error, len(window))
	var reads sync.WaitGroup
	for i := range window {
		all[i] = coord.KeyVersion{Key: window[i].Key, Version: coord.Version{Head: window[i].Newest}}
		if !window[i].Newest.Tombstone {
			reads.Go(func() { all[i].Version, errs[i] = s.read(v, &window[i]) })
		}
	}
	reads.Wait()
	for _, err := range errs {
		if err != nil {
			return nil, err
		}
	}
	return all, nil
}

func (s *salvage) read(v *cluster.View, k *cluster.FoundKey) (coord.Version, error) {
	quorum := &coord.QuorumError{Phase: "read", Level: coord.One, Need: 1}
	for _, p := range k.Holders {
		call := &coord.Call{
			Kind: coord.CallRead, Keyspace: k.Keyspace, Key: k.Key, Token: k.Token, Epoch: v.Topology.Epoch,
			Generation: p.Disk.Generation(), Deadline: time.Now().Add(cluster.BackgroundTimeout),
		}
		calls := cluster.NewCallGroup()
		calls.Start(p.Replica, call)
		calls.Wait()
		if call.Err == nil || errors.As(call.Err, new(*coord.StaleRingError)) {
			return call.Held, call.Err
		}
		if errors.Is(call.Err, coord.ErrCorrupt) {
			s.fail(p, call.Err)
			continue
		}
		quorum.Replicas = append(quorum.Replicas, coord.ReplicaError{Node: p.Node.ID, Err: call.Err})
	}
	if len(quorum.Replicas) == 0 {
		return coord.Version{}, nil
	}
	return coord.Version{}, quorum
}
