package pebble

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/backends/pebble/internal/changelog"
	"github.com/pairdb/coordinator/backends/pebble/internal/expiry"
	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/coord"
)

// maxLogReaders limits the concurrent reads of change logs, each of which builds a page in memory.
const maxLogReaders = 32

// changeLog tells watchers which keys have changed.
type changeLog struct {
	*changelog.Log
	clock    *nodeClock
	maxBytes int64
	reporter expiry.Reporter
	readers  chan struct{} // readers has an element for each running read.
}

func (c *changeLog) load(db *pebble.DB, _ *writer) (err error) {
	c.Log, err = changelog.Open(db, c.clock.incarnation, c.maxBytes)
	return err
}

func (c *changeLog) save(*writer) {}

func (c *changeLog) apply(w *writer, changes []change) {
	if !c.Watching() {
		return
	}
	for i := range changes {
		after := changes[i].after
		// A copy that arrives after its expiry is logged now, because the reporter does not return to it.
		expires := expiry.Position{At: after.head.Expires, Key: after.key}
		late := expiry.Indexed(&after.head) && c.reporter.Passed(expires)
		// A key that the commit has dropped again has no version to log.
		if (changes[i].logged || late) && after.head.Exists() {
			c.Add(w.Batch, &after.key, &after.head)
		}
	}
	c.finish(w)
}

// finish follows the last entry that a commit adds.
func (c *changeLog) finish(w *writer) {
	c.Trim(w.Batch)
	w.whenDurable(c.Publish)
}

// lose ends all logs if one may have a hole, which would hide changes. Watchers then learn that changes were forgotten.
func (c *changeLog) lose(w *writer, l *loss) {
	if l.touches(layout.Change) || l.touches(layout.Watch) {
		w.RemoveAll(layout.Change, layout.Watch)
		w.whenDurable(c.Clear)
	}
}

// watch starts the log of a keyspace, unless it has one.
func (c *changeLog) watch(cs *criticalSection, keyspace string) error {
	return cs.commit(fence, func(w *writer) error {
		if !c.Watches(keyspace) {
			w.whenDurable(c.Watch(w.Batch, keyspace))
		}
		return nil
	})
}

// pollChanges serves a coord.ChangesRequest. It returns the keyspace's matching changes after req.After, and
// waits up to req.Wait if there are none yet.
func (n *Node) pollChanges(
	ctx context.Context, h coord.Header, req coord.ChangesRequest,
) (page coord.ChangesPage, err error) {
	if req.Now != 0 {
		// Expiries are logged by the coordinators' clocks, because a coordinator ignores one that comes too early.
		n.changes.reporter.Hear(time.Unix(0, req.Now), n.opts.Wall())
	}

	// The epoch is read before the end of the log, so that all changes of earlier epochs lie before that end.
	epoch := n.epoch.current.Load()
	waiter, err := n.awaitChange(ctx, h, &req)
	if err != nil {
		return page, err
	}
	defer waiter.Stop()
	page, err = n.readChanges(ctx, &req, waiter.Began, epoch)
	if err != nil || len(page.Changes) > 0 || page.More || req.After == 0 || req.Wait <= 0 {
		return page, err
	}

	// A new epoch ends the wait, because the keys may have moved, and the caller may have to ask other nodes.
	if epoch == n.epoch.current.Load() {
		timeout := time.NewTimer(req.Wait)
		defer timeout.Stop()
		select {
		case <-waiter.Woken():
		case <-timeout.C:
		case <-n.background.Done():
		case <-ctx.Done():
			return page, fmt.Errorf("%w: wait for changes: %w", coord.ErrReplicaUnavailable, ctx.Err())
		}
	}
	if err := n.recheck(h); err != nil {
		return page, err
	}

	req.After = waiter.Stop()
	epoch = n.epoch.current.Load()
	_, end, _ := n.changes.Ask(req.Keyspace) // If the log is gone, end is 0, and the position counts as forgotten.
	return n.readChanges(ctx, &req, end, epoch)
}

// awaitChange starts a wait at the end of the keyspace's log.
func (n *Node) awaitChange(ctx context.Context, h coord.Header, req *coord.ChangesRequest) (*changelog.Waiter, error) {
	for {
		if err := n.recheck(h); err != nil {
			return nil, err
		}
		if waiter := n.changes.Await(req.Keyspace, req.Filter); waiter != nil {
			return waiter, nil
		}

		// A keyspace has no log until somebody asks for it.
		keyspace := strings.Clone(req.Keyspace)
		watch := func(cs *criticalSection) error { return n.changes.watch(cs, keyspace) }
		if err := n.tasks.run(ctx, 0, watch); err != nil {
			return nil, fmt.Errorf("watch a keyspace: %w", err)
		}
	}
}

// readChanges returns a page of the changes between req.After and end.
func (n *Node) readChanges(
	ctx context.Context, req *coord.ChangesRequest, end, epoch uint64,
) (coord.ChangesPage, error) {
	if req.After == 0 || req.After == end {
		return coord.ChangesPage{Next: end, Epoch: epoch}, nil
	}
	select {
	case n.changes.readers <- struct{}{}:
		defer func() { <-n.changes.readers }()
	case <-ctx.Done():
		return coord.ChangesPage{}, fmt.Errorf("%w: read changes: %w", coord.ErrReplicaUnavailable, ctx.Err())
	}

	n.content.RLock() // Clear must not delete the log during the read.
	defer n.content.RUnlock()
	if err := n.Unavailable(); err != nil {
		return coord.ChangesPage{}, err
	}
	return n.changes.Read(req, end, epoch)
}
