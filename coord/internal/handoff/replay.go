package handoff

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
)

// poll refreshes the hint backlogs, expires old hints, and starts replays to the nodes that respond.
func (h *Handoff) poll(ctx context.Context) {
	bounded, cancel := context.WithTimeout(ctx, hintStoreTimeout)
	defer cancel()
	err := h.refresh(bounded)
	if err == nil {
		err = h.expire(bounded)
	}
	if err != nil {
		h.cluster.Report(ctx, "look for hints to replay", err)
		return
	}
	for _, d := range h.stored { // Only this goroutine changes h.stored, so no lock is needed.
		if d.Hints > 0 {
			h.startReplay(ctx, d.Node, func() hintSource { return h.store })
		}
	}
}

// hintSource holds hints that await replay: the store, or a copy of the hints in memory.
type hintSource interface {
	Hints(ctx context.Context, node, writer string, before time.Time, after *coord.Position, limit int, maxBytes int64) ([]coord.Hint, error)
	DropHints(ctx context.Context, hints []coord.Hint) error
}

// startReplay begins to replay a node's hints from a source, unless the node is down or has a replay in progress.
func (h *Handoff) startReplay(ctx context.Context, node string, source func() hintSource) {
	if p := h.cluster.View().Peers[node]; p != nil && (p.Unavailable() != nil || p.Silent(h.cluster.Clock.Now())) {
		return
	}
	if _, busy := h.replaying.LoadOrStore(node, struct{}{}); busy {
		return
	}
	from := source()
	h.replays.Go(func() {
		defer h.replaying.Delete(node)
		h.cluster.Report(ctx, "replay hints to storage node "+node, h.replay(ctx, node, from))
	})
}

// expire removes hints older than HintLifetime, and stops after expireFor so that replays do not wait.
// expire runs at every poll, and so calls the store only if the backlog shows an expired hint.
func (h *Handoff) expire(ctx context.Context) error {
	before := h.cluster.Clock.Wall().Add(-h.options.HintLifetime)
	// Only this goroutine changes h.stored, so no lock is needed.
	if !slices.ContainsFunc(h.stored, func(d coord.HintBacklog) bool { return d.Hints > 0 && d.Oldest.Before(before) }) {
		return nil
	}
	for began := time.Now(); time.Since(began) < expireFor; {
		expired, err := h.store.ExpireHints(ctx, before, expireGroup)
		if err != nil {
			return err
		}
		if expired < expireGroup {
			break
		}
	}
	return h.refresh(ctx)
}

// replay sends a node's hints until none are left or a hint fails. The number of concurrent calls doubles while
// responses are fast and halves when responses are slow, so that a recovered node is not overloaded.
func (h *Handoff) replay(ctx context.Context, node string, from hintSource) error {
	window := 1
	var after *coord.Position
	for {
		bounded, cancel := context.WithTimeout(ctx, hintStoreTimeout)
		page, err := from.Hints(bounded, node, h.cluster.Identity.Writer().ID, h.cluster.Clock.Wall().Add(-orphanAge), after, replayPage, replayPageBytes)
		cancel()
		if err != nil || len(page) == 0 {
			return err
		}
		for len(page) > 0 {
			n := min(window, len(page))
			started := h.cluster.Clock.Now()
			settled, failure := h.deliver(ctx, page[:n])
			took := time.Duration(h.cluster.Clock.Now() - started)
			if len(settled) > 0 {
				h.replayed.Add(uint64(len(settled)))
				bounded, cancel := context.WithTimeout(ctx, hintStoreTimeout)
				err := from.DropHints(bounded, settled)
				cancel()
				if err != nil {
					return err
				}
			}
			if failure != nil {
				return failure
			}
			if took > h.cluster.LatencyLimit(node) {
				window = max(window/2, 1)
			} else {
				window = min(2*window, maxReplayWindow)
			}
			last := page[n-1]
			after = &coord.Position{Token: last.Token, Keyspace: last.Keyspace, Key: last.Key}
			page = page[n:]
		}
	}
}

// deliver sends hints concurrently, and returns the hints that can be dropped. If a hint's key has moved, the
// key's current replicas receive the hint.
func (h *Handoff) deliver(ctx context.Context, hints []coord.Hint) (settled []coord.Hint, failure error) {
	v := h.cluster.View()
	out := cluster.NewCallGroup()
	deadline := time.Now().Add(replayTimeout)
	for i := range hints {
		deadline = deadline.Add(time.Duration(len(hints[i].Version.Value)) * replayTimePerByte)
	}
	owners := make([][]*coord.Call, len(hints))
	for i := range hints {
		hint := &hints[i]
		id := coord.TenantOfKeyspace(hint.Keyspace)
		tenant, err := h.cluster.Tenants.Cached(ctx, id, v.Topology.TenantsEpoch)
		if errors.Is(err, coord.ErrTenantNotFound) || err == nil && tenant.Keyspace != hint.Keyspace {
			continue // The tenant was deleted, so the hint can be dropped.
		}
		if err == nil && !v.Serves(tenant) {
			err = fmt.Errorf("%w: the ring is older than tenant %q", coord.ErrMetadataUnavailable, id)
		}
		if err != nil {
			failure = err
			owners[i] = []*coord.Call{{Err: err}}
			continue
		}
		var where cluster.Placement
		v.Place(&where, tenant.Keyspace, hint.Token, tenant.ReplicationFactor)
		// While a migration moves the key, both its current and its future replicas receive the hint.
		targets := where.Peers()
		at := slices.IndexFunc(targets, func(p *cluster.Peer) bool { return p.Node.ID == hint.Node })
		if at >= 0 && where.PendingCount == 0 {
			targets = targets[at : at+1]
		}
		if len(targets) == 0 {
			owners[i] = []*coord.Call{{Err: errNoOwner}}
		}
		for _, p := range targets {
			intent := coord.IntentPropose
			if hint.Committed {
				intent = coord.IntentRepair
			}
			call := &coord.Call{
				Kind: coord.CallApply, Intent: intent,
				Keyspace: hint.Keyspace, Key: hint.Key, Token: hint.Token, Epoch: v.Topology.Epoch,
				Version: hint.Version, Deadline: deadline,
			}
			clock := p.NodeClock()
			call.Incarnation, call.NodeClock, call.Generation = clock.Incarnation, clock.Clock, p.Disk.Generation()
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
	for i, calls := range owners {
		kept := false
		for _, call := range calls {
			if preempted := (*coord.PreemptedError)(nil); errors.As(call.Err, &preempted) {
				continue // The replica has promised a higher Paxos ballot, so the hint is dropped.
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

var (
	errNoOwner     = errors.New("no storage node owns the key")
	errHintExpired = errors.New("the hint has expired")
)
