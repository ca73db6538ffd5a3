package catalog

import (
	"context"
	"fmt"
	"slices"

	"github.com/pairdb/coordinator/coord"
)

// Two records of one keyspace can have different partition rules (see coord.TenantRecord.Conflicts). A node keeps the
// rule that it received first, until a majority holds another one. So no rule is committed in place of one that a
// majority has held, whatever the metadata store or the timestamps say.

// settleRules finds the offered records that conflict with those of a node, and corrects the nodes that are outvoted.
func (o *offer) settleRules(ctx context.Context, r *round) {
	for id, rival := range r.rivals() {
		offered := r.stored.tenants[id]
		if offered.Tentative() && r.hasCommitted(offered) {
			continue // The caller learns the later record, which replaces all rivals.
		}
		at := slices.IndexFunc(rival, r.hasMajority)
		// If no member has a committed record, no creation was acknowledged. So any rule may win a tie.
		winsTie := at < 0 && offered.Tentative() && r.allResponded()
		if winsTie || r.hasMajority(offered) {
			o.correct(ctx, r, offered)
			continue
		}
		r.contested = append(r.contested, id)
		if at >= 0 {
			r.overruling = append(r.overruling, rival[at])
		}
	}
}

// hasCommitted reports whether a node has a committed record that replaces a tentative one.
func (r *round) hasCommitted(tentative coord.TenantRecord) bool {
	return slices.ContainsFunc(r.replies, func(node reply) bool {
		held := node.tenants[tentative.ID]
		return !held.Tentative() && held.After(tentative)
	})
}

// allResponded reports whether every member has replied, except those whose data is known to be lost.
func (r *round) allResponded() bool {
	voters, _ := electorate(&r.stored.topology, false)
	have, _ := r.count(&r.stored.topology, false, succeeded)
	return have == len(voters)
}

// rivals returns the nodes' records that conflict with the offered ones, by the tenant's id.
func (r *round) rivals() map[string][]coord.TenantRecord {
	rivals := map[string][]coord.TenantRecord{}
	for _, reply := range r.replies {
		for _, held := range reply.rivals {
			rivals[held.ID] = append(rivals[held.ID], held)
		}
	}
	return rivals
}

// hasMajority reports whether a majority of the nodes holds the rule of a record after the exchange.
func (r *round) hasMajority(record coord.TenantRecord) bool {
	offered := r.stored.tenants[record.ID]
	have, need := r.count(&r.stored.topology, false, func(node *reply) bool {
		held := node.tenants[record.ID]
		if !held.Conflicts(offered) {
			held = offered
		}
		return node.err == nil && held.PartitionBy == record.PartitionBy
	})
	return have >= max(need, 1)
}

// correct sends a record to the nodes that hold another rule. After a failure, the next exchange tries again.
func (o *offer) correct(ctx context.Context, r *round, record coord.TenantRecord) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), brief.majority) // The exchange's time may be up.
	defer cancel()
	for _, node := range r.replies {
		if slices.ContainsFunc(node.rivals, record.Conflicts) {
			_ = o.send(ctx, &node, coord.CatalogRequest{Tenants: []coord.TenantRecord{record}})
		}
	}
}

// checkRule fails if the exchange is about one tenant, and no rule of that tenant has a majority.
// Exchanges about all tenants go on, so that the requests of other tenants work.
func (r *round) checkRule() error {
	if len(r.overruling) > 0 || !slices.Contains(r.contested, r.scope.tenant) {
		return nil
	}
	return fmt.Errorf("%w: tenant %q was created twice with different partition rules, and no majority "+
		"confirms either; start or replace the storage nodes that are down", coord.ErrNoQuorum, r.scope.tenant)
}

// overrule gives the metadata store the rules with which the nodes have outvoted it.
func (c *Catalog) overrule(ctx context.Context, k *comparison, r *round) error {
	if k.known.ahead(&r.stored) {
		return nil // The store has lost more than that, which is restored first.
	}
	restoration := k.restoration(&r.stored)
	restoration.Tenants = r.overruling
	_, err := c.restore(ctx, restoration, &r.stored)
	return err
}
