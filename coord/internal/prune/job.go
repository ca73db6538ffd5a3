package prune

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
)

// Job prunes nodes, and keeps the progress of its latest pass. Job is safe for concurrent use.
type Job struct {
	cluster     *cluster.Cluster
	checkpoints coord.Checkpoints
	walks       atomic.Pointer[[]*walk]
}

// New returns a Job.
func New(c *cluster.Cluster, checkpoints coord.Checkpoints) *Job {
	return &Job{cluster: c, checkpoints: checkpoints}
}

// Purge removes the keys of a deleted tenant from nodes. The error names each node that may still have some.
// A purge needs no checkpoint, because it leaves no key that the next attempt would visit again.
func (j *Job) Purge(ctx context.Context, v *cluster.View, peers []*cluster.Peer, keyspace string) error {
	_, errs := j.walkAll(ctx, v, peers, func(w *walk) error { return w.purge(ctx, keyspace) })
	return errors.Join(errs...)
}

// CleanUp removes from nodes the keys that they do not own. The result has each node's error, or nil.
// No key comes back, because calls of the current epoch go only to a key's replicas, and a node rejects older epochs.
func (j *Job) CleanUp(ctx context.Context, v *cluster.View, peers []*cluster.Peer) []error {
	walks, errs := j.walkAll(ctx, v, peers, func(w *walk) error { return w.cleanUp(ctx) })
	for i, w := range walks {
		if errs[i] == nil { // One node goes at a time, because concurrent changes of the topology would conflict.
			errs[i] = w.explain(w.confirm(ctx))
		}
	}
	return errs
}

// walkAll runs a walk on each node, side by side. The results are in the order of peers.
func (j *Job) walkAll(
	ctx context.Context, v *cluster.View, peers []*cluster.Peer, run func(*walk) error,
) ([]*walk, []error) {
	owners := newOwnership(v)
	walks := make([]*walk, len(peers))
	for i, p := range peers {
		walks[i] = &walk{job: j, view: v, peer: p, owners: owners, throttle: cluster.NewThrottle(entriesPerSecond)}
	}
	j.walks.Store(&walks)

	_, errs := cluster.AskEach(peers, func(p *cluster.Peer) (struct{}, error) {
		return struct{}{}, run(walks[slices.Index(peers, p)])
	})
	for i, w := range walks {
		errs[i] = w.explain(errs[i])
	}
	if ctx.Err() != nil {
		j.walks.CompareAndSwap(&walks, nil) // Another coordinator may take over, and then reports the progress.
	}
	return walks, errs
}

// Report sets the job's progress under a name, if the job has run. The slowest node counts.
func (j *Job) Report(jobs coord.JobProgress, name string) {
	walks := j.walks.Load()
	if walks == nil {
		return
	}
	jobs[name] = 1
	for _, w := range *walks {
		jobs[name] = min(jobs[name], w.progress())
	}
}

// explain adds the node's name to an error.
func (w *walk) explain(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("storage node %s: %w", w.peer.Node.ID, err)
}
