package engine

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// look refreshes what nodes are owed, and starts replays to those that answer.
func (h *handoff) look(ctx context.Context) {
	bounded, cancel := context.WithTimeout(ctx, hintStoreTimeout)
	defer cancel()
	err := h.refresh(bounded)
	if err == nil {
		err = h.expire(bounded)
	}
	if err != nil {
		h.c.report(ctx, "look for hints to replay", err)
		return
	}
	v := h.c.view.Load()
	for _, d := range h.debts { // only this goroutine changes it
		p := v.peers[d.Node]
		if d.Hints == 0 || p != nil && (p.unavailable() != nil || p.silent(h.c.now())) {
			continue
		}
		if _, busy := h.replaying.LoadOrStore(d.Node, struct{}{}); busy {
			continue
		}
		h.c.background.Go(func() {
			defer h.replaying.Delete(d.Node)
			h.c.report(ctx, "replay hints to storage node "+d.Node, h.replay(ctx, d.Node))
		})
	}
}

// expire removes hints that are too old, for at most expireFor, so that
// replays do not wait. It asks the store only if the ledger contains such
// hints, because it runs every second.
func (h *handoff) expire(ctx context.Context) error {
	before := h.c.wall().Add(-h.c.options.HintLifetime)
	// Only this goroutine changes the ledger.
	if !slices.ContainsFunc(h.debts, func(d coord.HintBacklog) bool { return d.Hints > 0 && d.Oldest.Before(before) }) {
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

// replay sends a node's hints until none are left or one fails. The number of
// concurrent calls grows while answers come quickly and halves when they slow
// down, so that a recovered node is not overloaded.
func (h *handoff) replay(ctx context.Context, node string) error {
	window := 1
	var after *coord.Position
	for {
		bounded, cancel := context.WithTimeout(ctx, hintStoreTimeout)
		page, err := h.store.Hints(bounded, node, h.c.identity.writer().ID, h.c.wall().Add(-orphanAge), after, replayPage, replayPageBytes)
		cancel()
		if err != nil || len(page) == 0 {
			return err
		}
		for len(page) > 0 {
			n := min(window, len(page))
			started := h.c.now()
			settled, failure := h.deliver(ctx, page[:n])
			took := time.Duration(h.c.now() - started)
			if len(settled) > 0 {
				h.replayed.Add(uint64(len(settled)))
				bounded, cancel := context.WithTimeout(ctx, hintStoreTimeout)
				err := h.store.DropHints(bounded, settled)
				cancel()
				if err != nil {
					return err
				}
			}
			if failure != nil {
				return failure
			}
			if took > h.c.unhurried(node) {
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

// unhurried returns how long a window of calls may take at a node that is not
// overloaded.
func (c *Coordinator) unhurried(node string) time.Duration {
	if p := c.view.Load().peers[node]; p != nil {
		return max(8*time.Duration(p.mean.Load()), 50*time.Millisecond)
	}
	return 50 * time.Millisecond
}

// deliver sends hints to the current owners of their keys, all at the same
// time. It returns those that can be dropped. If the range has moved, the new
// owners receive the hint.
func (h *handoff) deliver(ctx context.Context, hints []coord.Hint) (settled []coord.Hint, failure error) {
	v := h.c.view.Load()
	out := newCallGroup()
	deadline := time.Now().Add(replayTimeout)
	owners := make([][]*coord.Call, len(hints))
	for i := range hints {
		hint := &hints[i]
		id := coord.TenantOfKeyspace(hint.Keyspace)
		tenant, err := h.c.tenants.get(ctx, id, v.topology.TenantsEpoch)
		if errors.Is(err, coord.ErrTenantNotFound) || err == nil && tenant.Keyspace != hint.Keyspace {
			continue // its data was deleted with the tenant
		}
		if err == nil && !v.serves(tenant) {
			err = fmt.Errorf("%w: the ring is older than tenant %q", coord.ErrMetadataUnavailable, id)
		}
		if err != nil {
			failure = err
			owners[i] = []*coord.Call{{Err: err}}
			continue
		}
		var where placement
		v.place(&where, tenant.Keyspace, hint.Token, tenant.ReplicationFactor)
		// While the key's replicas change, both replica sets receive the hint.
		targets := where.peers()
		at := slices.IndexFunc(targets, func(p *peer) bool { return p.node.ID == hint.Node })
		if at >= 0 && where.news == 0 {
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
				Keyspace: hint.Keyspace, Key: hint.Key, Token: hint.Token, Epoch: v.topology.Epoch,
				Version: hint.Version, Deadline: deadline,
			}
			heard := p.heard()
			call.Incarnation, call.NodeClock, call.Generation = heard.incarnation, heard.clock, p.disk.generation()
			owners[i] = append(owners[i], call)
			// This process may have been paused since it read the hint. By
			// now, the tombstone that replaced its version may have been
			// collected. If the pause comes after this check, the node refuses
			// the call as too old.
			if h.c.wall().Sub(hint.Since) >= h.c.options.HintLifetime {
				call.Err = errHintExpired
				continue
			}
			out.start(p.replica, call)
		}
	}
	out.wait()
	for i, calls := range owners {
		kept := false
		for _, call := range calls {
			if outbid := (*coord.PreemptedError)(nil); errors.As(call.Err, &outbid) {
				continue // a later change has decided the fate of the version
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
