package handoff

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/term"
)

const (
	replayTimeout   = 3 * time.Second
	maxReplayWindow = 128
	maxReplayBytes  = 4 << 20
	// replayTimePerByte extends replayTimeout, so that a large hint on a slow link does not block all later hints.
	replayTimePerByte = time.Microsecond
)

// startReplays drops the expired hints, and begins a replay to each node that responds and has none in progress.
func (h *Handoff) startReplays(ctx context.Context) {
	h.memory.drop(h.cluster.Clock.Wall().Add(-h.options.HintLifetime).After)
	for node := range h.memory.backlogs() {
		if p := h.cluster.View().Peers[node]; p != nil && (p.Unavailable() != nil || p.Silent(h.cluster.Clock.Now())) {
			continue
		}
		if _, busy := h.replaying.LoadOrStore(node, struct{}{}); busy {
			continue
		}
		h.replays.Go(func() {
			defer h.replaying.Delete(node)
			h.cluster.Report(ctx, "replay hints to storage node "+node, h.replay(ctx, node))
		})
	}
}

// replay sends a node's hints until none are left or a hint fails. The number of concurrent calls doubles while
// responses are fast and halves when responses are slow, so that a recovered node is not overloaded.
func (h *Handoff) replay(ctx context.Context, node string) error {
	for window := 1; ctx.Err() == nil; {
		hints := h.memory.next(node, window, maxReplayBytes)
		started := time.Now()
		settled, err := h.deliver(ctx, hints)
		h.memory.settle(node, settled)
		if err != nil || len(hints) == 0 {
			return err
		}
		if time.Since(started) > h.cluster.LatencyLimit(node) {
			window = max(window/2, 1)
		} else {
			window = min(2*window, maxReplayWindow)
		}
	}
	return nil
}

// deliver sends hints concurrently, and returns the hints that can be dropped. If a hint's key has moved, the
// key's current replicas receive the hint.
func (h *Handoff) deliver(ctx context.Context, hints []coord.Hint) (settled []coord.Hint, failure error) {
	v := h.cluster.View()
	out := new(cluster.CallGroup)
	// The calls share one link, so each may have to wait for the bytes of all.
	deadline := time.Now().Add(replayTimeout)
	for i := range hints {
		deadline = deadline.Add(time.Duration(len(hints[i].Version.Value)) * replayTimePerByte)
	}

	owners := make([][]*coord.Call, len(hints))
	for i := range hints {
		hint := &hints[i]
		targets, err := h.targets(ctx, v, hint)
		if err != nil {
			owners[i] = []*coord.Call{{Err: err}}
		}
		for _, p := range targets {
			// A version without a quorum must yield to Paxos promises. Otherwise it could slip in below a conditional
			// write that has not seen it.
			intent := coord.IntentPropose
			if hint.Committed {
				intent = coord.IntentRepair
			}
			call := new(v.Call(p, coord.CallApply, position(hint)))
			call.Intent = intent
			call.Version = hint.Version
			call.Deadline = deadline
			p.NodeClock().Date(call)
			owners[i] = append(owners[i], call)

			// This process may have been paused since reading the hint, and a tombstone that replaced the hint's
			// version may have been collected meanwhile. If the pause comes after this check, the node rejects the
			// call as too old.
			if h.cluster.Clock.Wall().Sub(hint.Since) >= h.options.HintLifetime {
				call.Err = errHintExpired
				continue
			}
			out.Start(p.Replica, call)
		}
	}
	out.Wait()

	// A hint stays until all its targets have it. Sending it again does no harm to those that have.
	for i, calls := range owners {
		kept := false
		for _, call := range calls {
			if errors.As(call.Err, new(*coord.PreemptedError)) {
				// After a promise of a higher ballot, every further replay would fail too. A multi-key promise ends,
				// but waiting for it would hold up the node's other hints. The repair copies what the replica lacks.
				continue
			}
			if call.Err != nil {
				kept = true
				failure = fmt.Errorf("hint for %s: %w", hints[i].Node, call.Err)
			}
		}
		if !kept {
			settled = append(settled, hints[i])
		}
	}
	return settled, failure
}

// targets returns the nodes that must store a hint before it can be dropped. There are none if its tenant was deleted,
// or if it may have become a duplicate.
func (h *Handoff) targets(ctx context.Context, v *cluster.View, hint *coord.Hint) ([]*cluster.Peer, error) {
	id := coord.TenantOfKeyspace(hint.Keyspace)
	tenant, err := h.cluster.Tenants.Cached(ctx, id, v.Topology.TenantsEpoch)
	switch {
	case errors.Is(err, coord.ErrTenantNotFound):
		return nil, nil
	case err != nil:
		return nil, err
	case tenant.Keyspace != hint.Keyspace:
		return nil, nil // The id belongs to a later tenant. The hint would only add a key to those being purged.
	case !v.Serves(tenant):
		// The tenant's replication factor belongs to a newer ring, so this one could name the wrong replicas.
		return nil, fmt.Errorf("%w: the ring is older than tenant %q", coord.ErrMetadataUnavailable, id)
	}

	if !hint.Committed {
		// A write in doubt may be on no replica, and so have escaped the check of a unique index that was declared
		// since. Only under a lease does the View show that index.
		current, _, err := h.cluster.Tenants.Await(ctx, id, time.Time{})
		if err != nil || term.HasUniqueIndex(current.Topology.Indexes, id, hint.Key) {
			return nil, err
		}
	}

	var where cluster.Placement
	v.Place(&where, tenant.Keyspace, hint.Token, tenant.ReplicationFactor)
	replicas := where.Peers()
	if len(replicas) == 0 {
		return nil, errNoOwner
	}

	// If the key has moved or is moving, its new replicas may have been filled from the node that missed the write.
	// So all current and future replicas then receive the hint.
	at := slices.IndexFunc(replicas, func(p *cluster.Peer) bool { return p.Node.ID == hint.Node })
	if at < 0 || where.PendingCount > 0 {
		return replicas, nil
	}
	return replicas[at : at+1], nil
}

var (
	errNoOwner     = errors.New("no storage node owns the key")
	errHintExpired = errors.New("the hint has expired")
)
