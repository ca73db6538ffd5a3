package reading

import (
	"context"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/keyname"
)

// walkPatience is how long a further walk waits for its executor before the reading begins again with another.
const walkPatience = 2 * time.Second

// Step asks one executor to walk further rows of its snapshot. The reading sets the times and the parts of Walk.
type Step struct {
	Executor *Executor
	Rows     coord.Rows
	Reverse  bool
	Walk     coord.Walk
}

// WalkOn takes some steps concurrently, for different executors. The reading must be final, and have their rows.
// The errors are those of Finish.
func (g *Reading) WalkOn(ctx context.Context, steps []Step) ([]coord.Walked, error) {
	results, err := g.take(ctx, steps)
	if err != nil {
		return nil, err
	}
	for i := range results {
		g.dead = append(g.dead, results[i].Dead...)
		g.try.Walked(&results[i])
	}
	return results, g.advance(ctx)
}

// Glance takes a step of a reading that need not be final. The result shows no moment.
func (g *Reading) Glance(ctx context.Context, step Step) (coord.Walked, error) {
	results, err := g.take(ctx, []Step{step})
	if err != nil {
		return coord.Walked{}, err
	}
	return results[0], nil
}

func (g *Reading) take(ctx context.Context, steps []Step) ([]coord.Walked, error) {
	nodes := make([]*cluster.Peer, len(steps))
	for i := range steps {
		nodes[i] = steps[i].Executor.member.Peer
		if steps[i].Executor.First.Snapshot == 0 {
			return nil, coord.Invariant("a reading walks on, but its executor has kept no snapshot")
		}
	}
	ask := func(ctx context.Context, node *cluster.Peer) (coord.Walked, error) {
		s := &steps[slices.Index(nodes, node)]
		req := coord.WalkRequest{Snapshot: s.Executor.First.Snapshot, Rows: s.Rows, Reverse: s.Reverse, Walk: s.Walk}
		req.Walk.Executes = s.Executor.member.Executes
		req.Walk.At = g.try.At
		req.Walk.Passed = g.try.Passed
		return cluster.Ask(ctx, g.View, node, req)
	}

	results, errs := cluster.AskPanel(ctx, g.panel, nodes, walkPatience<<g.reader.silences, ask)
	for i := range results {
		g.reader.Payer.PayWalk(results[i].Work, results[i].Reads)
		if errs[i] != nil && ctx.Err() != nil {
			g.reader.Payer.PayWalk(coord.Work{Names: steps[i].Walk.Budget.Names}, 0)
		}
	}
	return results, g.failure(ctx, nodes, errs, g.executes)
}

// Extend adds named keys to a final reading, and makes it final again. WalkOn must then walk them. Each has one
// of the prefixes in Request.Extensible. After ErrTryAgain, the next try should have the keys from its start.
func (g *Reading) Extend(ctx context.Context, keys []coord.Position) error {
	named := coord.Rows{Keyspace: g.Tenant.Keyspace, Keys: slices.Clone(keys)}
	if len(g.Ranges) > 1 {
		named.Keys = slices.DeleteFunc(named.Keys, func(key coord.Position) bool {
			return keyname.Selects(&g.Ranges[1], key.Key)
		})
	}
	if len(named.Keys) == 0 {
		return nil
	}
	if g.report.Narrow {
		return ErrTryAgain // The reports say nothing of these keys.
	}

	// The nodes have left these keys out of all but their first reports.
	g.report.Ranges = []coord.Rows{g.report.Ranges[0], {Keyspace: named.Keyspace, Keys: keys}}
	for i := range g.positions {
		g.positions[i] = g.witnesses[i].Position
	}
	g.try.Extend(named)
	return g.advance(ctx)
}
