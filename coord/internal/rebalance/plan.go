package rebalance

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/topology"
)

// Plan estimates what a topology change would move, and its consequences, without changing anything.
func (r *Rebalancer) Plan(ctx context.Context, req coord.PlanRequest) (coord.Plan, error) {
	v := r.cluster.View()
	if v.Migration != nil {
		return coord.Plan{}, fmt.Errorf("%w: migration %s is in progress; plan again when it has ended",
			coord.ErrMigrationConflict, v.Migration.ID)
	}
	factors, err := r.metadata.ReplicationFactors(ctx)
	if err != nil {
		return coord.Plan{}, err
	}
	if req.Add != nil && req.Add.Zone == "" { // AddNode would use the zone that the node reports.
		if who, err := r.cluster.Identify(ctx, *req.Add); err == nil {
			joining := *req.Add
			joining.Zone = who.Zone
			req.Add = &joining
		}
	}
	queued, err := r.plannedTopology(&v.Topology, req, factors)
	if err != nil {
		return coord.Plan{}, err
	}

	f, err := r.newForecast(ctx, &queued, plannedID, queuedBefore(&queued, plannedID))
	if err == nil {
		err = f.measure(ctx)
	}
	if err != nil {
		return coord.Plan{}, fmt.Errorf("plan: %w", err)
	}
	return f.plan(), nil
}

const plannedID = "planned"

// plannedTopology returns t with the requested migration queued. A removal is checked as in RemoveNode.
func (r *Rebalancer) plannedTopology(
	t *coord.Topology, req coord.PlanRequest, factors []int,
) (queued coord.Topology, err error) {
	m := coord.Migration{ID: plannedID}
	switch {
	case req.Zones:
		m.Kind = coord.MigrationZones
		queued, err = topology.Queue(t, m)
	case req.Add != nil:
		if err := topology.CheckNode(*req.Add); err != nil {
			return coord.Topology{}, err
		}
		if t.Node(req.Add.ID) != nil {
			return coord.Topology{}, fmt.Errorf("%w: %q is already a member", coord.ErrNodeInUse, req.Add.ID)
		}
		m.Kind = coord.MigrationAdd
		m.Node = req.Add.ID
		m.Joining = req.Add
		queued, err = topology.Queue(t, m)
	default:
		if t.Node(req.Remove) == nil {
			return coord.Topology{}, fmt.Errorf("%w: %q", coord.ErrNodeNotFound, req.Remove)
		}
		m.Kind = coord.MigrationRemove
		m.Node = req.Remove
		m.Force = req.How.Force
		m.AcceptLoss = req.How.AcceptLoss
		queued, err = r.queueRemoval(t, m, factors)
	}
	return queued, err
}

func (f *forecast) plan() coord.Plan {
	plan := coord.Plan{Ranges: f.ranges, Zones: f.zones(&f.after), Warnings: f.warnings()}
	if f.queued {
		plan.Warnings = append(plan.Warnings, "this plan assumes that the pending migrations complete first")
	}
	if short := f.shortage(); short != nil && topology.Rebuilds(f.m) {
		plan.Warnings = append(plan.Warnings, short.reason)
	} else if short != nil {
		plan.Refusal = short.reason
	}

	for _, m := range f.moves {
		plan.Moves = append(plan.Moves, *m)
		plan.Keys += m.Keys
		plan.Bytes += m.Bytes
	}
	slices.SortFunc(plan.Moves, func(a, b coord.PlanMove) int {
		return cmp.Or(cmp.Compare(a.From, b.From), cmp.Compare(a.To, b.To))
	})

	for _, id := range slices.Sorted(maps.Keys(f.loads)) {
		l := f.loads[id]
		n := coord.PlanNode{
			ID: id, KeysBefore: l.before.keys, KeysAfter: l.after.keys,
			ShareBefore: l.shareBefore, ShareAfter: l.shareAfter, Disk: f.disks[id].DiskSpace,
			GroupBefore: f.before.group(id), GroupAfter: f.after.group(id),
		}
		if n.Disk.Known() {
			used := f.diskAtStart(id).Used
			n.UsedAtPeak = used + l.gained.onDisk
			n.UsedAfter = max(used+l.after.onDisk-l.before.onDisk, 0)
		}
		plan.Nodes = append(plan.Nodes, n)
	}
	return plan
}
