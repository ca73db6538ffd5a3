package query

import (
	"context"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
)

// probe counts the entries of a plan in reserve.
type probe struct {
	entries *indexScan
	last    string // last is the name up to which the entries are counted.
	counted int
	useless bool // useless is set if the index could not serve the page.
}

// keepInReserve makes the page probe some plans.
func (p *page) keepInReserve(plans []*plan, v *cluster.View, tenant *coord.Tenant) {
	for _, plan := range plans {
		entries := (&page{query: p.query, plan: plan}).newIndexScan(v, tenant)
		entries.members.CanFallBack = true
		p.probes = append(p.probes, probe{entries: entries})
	}
}

// races reports whether a plan in reserve may be much cheaper than the walk. Each of them has all matches, so none is
// while half of the walk's entries match.
func (p *page) races() bool { return len(p.probes) > 0 && p.walked >= 2*p.matched }

// probeReserve counts up to a number of entries of each plan in reserve, and fails with errBetterPlan if one ends.
func (p *page) probeReserve(ctx context.Context, upTo int) error {
	for i := range p.probes {
		for probe := &p.probes[i]; !probe.useless && probe.counted < upTo; {
			if goesOn, err := p.goesOn(ctx); !goesOn {
				return err
			}
			limit := max(min(upTo-probe.counted, maxStretch, p.budget.affordableEntries(false)), 1)
			if probe.count(ctx, limit) {
				p.winner = probe.entries.plan
				return errBetterPlan
			}
		}
	}
	return nil
}

// count counts some further entries, and reports whether they were the last. The walk needs no probe, so a failure
// only ends the probe. Any cause that concerns the walk too fails its next stretch.
func (p *probe) count(ctx context.Context, limit int) (ended bool) {
	if p.entries.plan.selectsNothing() {
		return true
	}
	responses, _, err := p.entries.askOnce(ctx, p.entries.request(p.last, limit))
	if err != nil {
		p.useless = true
		return false
	}

	found, end := cluster.MergeInOrder(p.entries.order(), responses)
	if end == nil {
		return true
	}
	p.last = end.Key
	p.counted += max(len(found), 1)
	return false
}

// errTooCostly ends a walk that has reached its limit of entries, unless a plan in reserve stays within that limit.
func (p *page) errTooCostly(ctx context.Context) error {
	if err := p.probeReserve(ctx, p.maxWalked+1); err != nil {
		return err
	}
	return p.explainCost(p.plan, p.sorts, p.maxWalked)
}
