// Package reindex brings an upgraded cluster to coord.NewestTermFormat, while its indexes stay in use.
//
// Terms are stored, so a new format needs new entries. Each step is a change of the topology, and may be repeated:
//
//  1. Each index gets a twin in the new format, which the nodes build like any index.
//  2. Once all nodes have built all twins, those of unique indexes are declared unique. Writes then obey both.
//  3. One change switches the format, and so makes all queries and patches use the twins.
//  4. The former indexes are dropped once no query can have missed the switch.
//
// The invariant: a query gets its conditions and its index in one format, and that index is complete. And from before
// its check until after the switch, every write obeys a unique twin. So the rebuild fails no query, and admits no
// duplicate. This is the online change of a schema in Rae et al., "Online, Asynchronous Schema Change in F1" (2013).
//
// The price is that the nodes keep each index twice meanwhile. Twins count for no limit and no quota.
//
// The command "make test PART=query" tests this package.
package reindex

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/topology"
)

const (
	// pollEvery is the pause between two looks at the topology and the builds, and maxPause that after many failures.
	pollEvery = 500 * time.Millisecond
	maxPause  = time.Minute
	// stepTimeout limits a change of the topology, and a part of a declaration.
	stepTimeout = time.Minute
	// longestQuery is for how long a former index outlasts the moment at which all coordinators know the switch.
	longestQuery = time.Minute
)

// Rebuilder is the job of maintenance that does the steps.
type Rebuilder struct {
	Cluster *cluster.Cluster
	// Enforce is unique.Declarer.Enforce.
	Enforce func(context.Context, coord.UniqueRequest) (coord.UniquePage, error)
}

// rebuild is the state of one call of Run.
type rebuild struct {
	Rebuilder
	// declared has the unique twins whose check has ended. The topology shows that only of those that have passed.
	declared map[declaration]bool
}

type declaration struct {
	index     coord.IndexID
	flaggedIn uint64
}

// Run waits for the end of an upgrade, and does the steps. It returns once none is left, or when ctx ends.
func (r Rebuilder) Run(ctx context.Context) {
	job := rebuild{Rebuilder: r, declared: map[declaration]bool{}}
	for pause := time.Duration(0); backoff.Sleep(ctx, pause); {
		done, err := job.step(ctx, &r.Cluster.View().Topology)
		r.Cluster.Report(ctx, "rebuild the indexes", err)
		switch {
		case done:
			return
		case err != nil:
			pause = min(max(2*pause, pollEvery), maxPause)
		default:
			pause = pollEvery
		}
	}
}

// step does what a topology needs next, if the nodes are ready for that.
func (r *rebuild) step(ctx context.Context, t *coord.Topology) (done bool, _ error) {
	if !permitsNewestFormat(t) {
		return false, nil
	}
	if t.TermFormat == coord.NewestTermFormat {
		return r.dropFormerIndexes(ctx, t)
	}
	if next, lacksTwins := topology.WithTwins(t); lacksTwins {
		return false, r.replace(ctx, t, next)
	}

	// A quorum would do for now. But the next restart of a node would then fail queries that work today.
	if progress := Progress(t, r.Cluster.Nodes(ctx, nil)); len(progress.Awaited) > 0 {
		return false, nil
	}
	for _, x := range t.LiveIndexes() {
		twin := t.Indexes[t.FindIndex(new(x.Twin()))]
		if x.Unique && !twin.Checked && !r.declared[declaration{twin.ID(), twin.FlaggedIn}] {
			return false, r.declare(ctx, twin)
		}
	}
	return false, r.replace(ctx, t, topology.WithNewestFormat(t))
}

// permitsNewestFormat reports whether the upgrade is finished. A rebuild that the previous release has begun rests
// until then. Its twins are dropped with the former indexes.
func permitsNewestFormat(t *coord.Topology) bool {
	return t.ClusterVersion().TermFormat() == coord.NewestTermFormat
}

// declare makes a twin unique. Offenders are no error: the twin stays unchecked, which the verdict reports.
func (r *rebuild) declare(ctx context.Context, twin coord.Index) error {
	req := coord.UniqueRequest{Index: twin}
	for {
		bounded, cancel := context.WithTimeout(ctx, stepTimeout)
		part, err := r.Enforce(bounded, req)
		cancel()
		switch {
		case errors.Is(err, coord.ErrIndexNotFound):
			return nil // Somebody has deleted the index, or its flag.
		case err != nil:
			return err
		case part.Next == nil:
			r.declared[declaration{twin.ID(), part.FlaggedIn}] = true
			return nil
		}
		req.After = part.Next
	}
}

func (r *rebuild) dropFormerIndexes(ctx context.Context, t *coord.Topology) (done bool, _ error) {
	if len(t.LiveIndexes()) == len(t.Indexes) {
		return true, nil
	}
	if !backoff.Sleep(ctx, r.Cluster.Tenants.PermitLife()+longestQuery) {
		return false, nil
	}
	t = &r.Cluster.View().Topology
	if t.TermFormat != coord.NewestTermFormat {
		return false, nil // A recovery has brought back an earlier topology.
	}
	return false, r.replace(ctx, t, topology.WithoutFormerIndexes(t))
}

// replace stores the successor of a topology. If another change has come first, the next step decides again.
func (r *rebuild) replace(ctx context.Context, seen *coord.Topology, next coord.Topology) error {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	return r.Cluster.ChangeTopology(ctx, func(t *coord.Topology) (coord.TopologyStep, error) {
		if t.ID() != seen.ID() {
			return coord.TopologyStep{}, cluster.ErrUnchanged
		}
		return coord.TopologyStep{Next: next}, nil
	})
}

// Progress returns how far some nodes are with the twins, or nil if the cluster needs none now.
func Progress(t *coord.Topology, nodes []coord.NodeState) *coord.IndexRebuild {
	if !permitsNewestFormat(t) || t.TermFormat == coord.NewestTermFormat {
		return nil
	}
	live := t.LiveIndexes()
	progress := &coord.IndexRebuild{Indexes: len(live)}
	for _, x := range live {
		twin := x.Twin()
		for i := range nodes {
			state := nodes[i].Index(twin.ID())
			progress.Done += state.Done / float64(len(live)*len(nodes))
			if (!state.Complete || state.Unavailable != nil) && !slices.Contains(progress.Awaited, state.Node) {
				progress.Awaited = append(progress.Awaited, state.Node)
			}
		}
	}
	return progress
}
