package pebble

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/backends/pebble/internal/expiry"
	"github.com/pairdb/coordinator/backends/pebble/internal/hashtree"
	"github.com/pairdb/coordinator/backends/pebble/internal/jobs"
	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/ring"
)

// treeKeeper writes the checkpoints of the hash tree, makes its leaves end where the ring's ranges end, and divides
// crowded leaves.
type treeKeeper struct {
	node *Node
	wake chan struct{} // wake is signalled when the leaves may no longer match the ring.
}

func (k *treeKeeper) signal() {
	select {
	case k.wake <- struct{}{}:
	default:
	}
}

// load restores the tree at a start, after the node's other state. Without a usable log, the auditor counts the tree.
func (k *treeKeeper) load(b *layout.Batch) {
	n := k.node
	n.tree.SetEdges(b, k.edges())
	if !n.auditor.stored {
		return
	}

	n.tree.EnableLog()
	if err := n.tree.Load(n.db, b, n.records.count.Load()); err != nil {
		n.warn(fmt.Errorf("the stored hash tree is unusable, so the keys are counted again: %w", err))
	}
	if n.tree.Totals().Counted {
		_ = n.moveCutoff(expiry.After(n.opts.Wall())) // countExpired does the rest, and tries again after an error.
		n.forgetter.noteKeyspaces()
		k.signal() // The previous run may have left splits undone.
	}
}

// edges returns the tokens at which a range can begin, in the current ring and with the nodes that are joining.
func (k *treeKeeper) edges() (edges []ring.Token) {
	c := &k.node.catalog
	c.mu.Lock()
	encoded := c.topology.Encoded
	c.mu.Unlock()
	topology, err := coord.DecodeTopology(encoded)
	if err != nil {
		return nil // The node has no topology yet. Checksums are right without edges, and only cost more.
	}

	for _, node := range topology.Nodes {
		for i := range min(node.VirtualNodes, ring.MaxVirtualNodes) {
			edges = append(edges, ring.VnodeToken(node.ID, i)+1)
		}
	}
	slices.Sort(edges)
	return slices.Compact(edges)
}

// run works until the node is closed.
func (k *treeKeeper) run() {
	n := k.node
	for {
		var err error
		select {
		case <-n.background.Done():
			return
		case <-n.tree.CheckpointSignal():
			err = k.checkpoint()
		case <-k.wake:
			err = k.followRing()
		case <-n.tree.CrowdedSignal():
			err = k.divideCrowded(&recordPacer{job: n.jobs.Begin("split")})
		}

		if err == nil || n.Unavailable() != nil {
			continue
		}
		if !errors.Is(err, coord.ErrDiskFull) { // A full disk is reported elsewhere.
			n.warn(fmt.Errorf("maintain the hash tree: %w", err))
		}
		backoff.Sleep(n.background, warnEvery)
		k.signal() // followRing also writes a checkpoint that is due.
	}
}

// checkpoint writes a checkpoint, if one is due.
func (k *treeKeeper) checkpoint() error {
	n := k.node
	job := n.jobs.Begin("checkpoint")
	for {
		written := 0
		err := n.commitDerived(func(b *layout.Batch) error {
			// Until the expiry index is complete, the sizes may be wrong, and must not outlast a restart.
			if !n.tree.CheckpointDue() || n.records.unindexed.Load() {
				return nil
			}
			if err := n.space.Check(); err != nil {
				return err // A checkpoint must not use up the reserve that deletions need.
			}
			job.Report(n.tree.Checkpoint(b))
			written = b.Len()
			n.space.Write(int64(written))
			return nil
		})
		if err != nil || written == 0 {
			return err
		}
		if err := job.Rest(n.background, int64(written)); err != nil {
			return err
		}
	}
}

// followRing gives the tree the ring's edges. It reads only records of those leaves that it divides.
func (k *treeKeeper) followRing() error {
	n := k.node
	edges := k.edges()
	err := n.commitDerived(func(b *layout.Batch) error {
		if err := n.space.CheckSmall(); err != nil {
			return err
		}
		n.tree.SetEdges(b, edges)
		return nil
	})
	if err != nil {
		return err
	}

	pace := &recordPacer{job: n.jobs.Begin("split")}
	var done ring.Token
	for {
		if err := k.checkpoint(); err != nil { // The log must not grow for as long as all splits take.
			return err
		}
		span, found := n.tree.NextSplit(done)
		if !found {
			return k.divideCrowded(pace)
		}

		err := k.split(span, pace)
		if errors.Is(err, errRecountCancelled) {
			continue
		}
		if err != nil && !errors.Is(err, coord.ErrCorrupt) { // Damage must not hold up the other leaves.
			return err
		}
		done = span.Last + 1
	}
}

// divideCrowded halves the crowded leaves until none is left.
func (k *treeKeeper) divideCrowded(pace *recordPacer) error {
	for from := ring.Token(0); ; {
		half, found := k.node.tree.NextCrowded(from)
		if !found {
			pace.job.Report(1)
			return nil
		}

		err := k.split(half, pace)
		switch {
		case errors.Is(err, coord.ErrCorrupt):
			from = half.Last + 1 // Damage must not hold up the other leaves.
		case err == nil || errors.Is(err, errRecountCancelled):
			from = half.First // Either half may still be crowded.
		default:
			return err
		}
		if err := k.checkpoint(); err != nil {
			return err
		}
	}
}

// split gives a span its own leaf.
func (k *treeKeeper) split(span ring.Span, pace *recordPacer) error {
	n := k.node
	r := n.tree.Begin(span)
	defer n.tree.End(r)
	if err := n.recount(n.background, r, pace, nil); err != nil {
		return err
	}
	return n.commitDerived(func(b *layout.Batch) error {
		if err := n.space.CheckSmall(); err != nil {
			return err
		}
		if !n.tree.Split(b, r) {
			return errRecountCancelled
		}
		return nil
	})
}

// recordsPerSnapshot is how many records a recount reads from one snapshot, on average.
const recordsPerSnapshot = 8 << 10

var errRecountCancelled = errors.New("the hash tree was reset during a recount")

// recordHook receives a record, and the snapshot that the record is from. An error ends the pass.
type recordHook func(snapshot pebble.Reader, at coord.Position, rec *record) error

// recount passes the records of a recount's span to the recount, and to a hook unless that is nil.
func (n *Node) recount(ctx context.Context, r *hashtree.Recount, pace *recordPacer, hook recordHook) error {
	parts := max(n.records.count.Load(), 0)/recordsPerSnapshot + 1
	width := ^ring.Token(0) / ring.Token(parts)
	for first := r.Span.First; ; {
		part := ring.Span{First: first, Last: first + min(width, r.Span.Last-first)}
		part = n.tree.Shorten(part, 2*recordsPerSnapshot) // A partition has far more keys than its share of the ring.
		pace.job.Report(ring.Span{Last: first}.Share())
		err := n.recountPart(ctx, r, part, pace, hook)
		if !n.tree.Running(r) {
			return errRecountCancelled
		}
		if err != nil || part.Last == r.Span.Last {
			return err
		}
		if pace.betweenParts != nil {
			if err := pace.betweenParts(); err != nil {
				return err
			}
		}
		first = part.Last + 1
	}
}

func (n *Node) recountPart(
	ctx context.Context, r *hashtree.Recount, part ring.Span, pace *recordPacer, hook recordHook,
) error {
	var snapshot *pebble.Snapshot
	err := n.betweenCommits(func() error {
		snapshot = n.db.NewSnapshot()
		r.Cover(part.Last)
		return nil
	})
	if err != nil {
		return err
	}
	defer snapshot.Close()

	visit := func(at coord.Position, rec *record) (more bool, err error) {
		r.Count(&at, &rec.head, rec.size)
		if hook != nil {
			if err := hook(snapshot, at, rec); err != nil {
				return false, err
			}
		}
		return true, pace.step(ctx, &at, rec)
	}
	return n.records.walk(ctx, snapshot, coord.ScanRequest{Span: part}, visit)
}

// recordPacer lets a job rest after every checkEvery records.
type recordPacer struct {
	job     *jobs.Job
	records int64
	bytes   int64 // bytes were read since the last rest.
	// betweenParts, unless nil, is called after each part of a recount but the last.
	betweenParts func() error
}

// step counts a record that was read. It fails only if ctx ends.
func (p *recordPacer) step(ctx context.Context, at *coord.Position, rec *record) error {
	p.records++
	p.bytes += hashtree.KeyBytes(at, len(rec.value))
	if p.records%checkEvery != 0 {
		return nil
	}
	err := p.job.Rest(ctx, p.bytes)
	p.bytes = 0
	return err
}

// betweenCommits runs a function on the committer goroutine, and never returns while the function may still run.
// It waits for room in the queue, because a burst of writes must not undo hours of counting.
func (n *Node) betweenCommits(do func() error) error {
	const retryEvery = 10 * time.Millisecond
	for {
		err := n.calls.run(context.Background(), 0, do)
		if !errors.Is(err, errQueueFull) || !backoff.Sleep(n.background, retryEvery) {
			return err
		}
	}
}

// commitDerived fills a batch on the committer goroutine, and commits it. The batch has only what can be derived from
// the records, and so is no reason to raise the disk's generation.
func (n *Node) commitDerived(fill func(*layout.Batch) error) error {
	return n.betweenCommits(func() error {
		defer n.db.changed.Store(n.db.changed.Load())
		b := n.db.newBatch()
		defer b.Close()
		if err := fill(b); err != nil {
			return err
		}
		return n.db.commit(b)
	})
}
