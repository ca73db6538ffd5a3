package pebble

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/pairdb/coordinator/backends/pebble/internal/changelog"
	"github.com/pairdb/coordinator/coord"
)

// maxLogReaders limits the concurrent reads of change logs, each of which builds a page in memory.
const maxLogReaders = 32

// Changes implements coord.Replica. It returns the keyspace's matching changes after req.After, and waits up to
// req.Wait if there are none yet.
func (n *Node) Changes(ctx context.Context, req coord.ChangesRequest) (page coord.ChangesPage, err error) {
	// A zero byte ends the keyspace in a Pebble key, so a name with one could reach into another keyspace's log.
	validKeyspace := req.Keyspace != "" && strings.IndexByte(req.Keyspace, 0) < 0
	if !validKeyspace || req.Limit < 1 || req.Limit > coord.MaxScanPage {
		return page, fmt.Errorf("%w: %w: changes of keyspace %q, limit %d",
			coord.ErrReplicaRejected, coord.ErrInvalidRequest, req.Keyspace, req.Limit)
	}
	if !req.Filter.Valid() {
		return page, fmt.Errorf("%w: %w: changes of keyspace %q: the filter is too large or not in order",
			coord.ErrReplicaRejected, coord.ErrInvalidRequest, req.Keyspace)
	}
	if req.Now != 0 {
		// Expiries are logged by the coordinators' clocks, because a coordinator ignores one that comes too early.
		n.reporter.Hear(time.Unix(0, req.Now), n.opts.Wall())
	}

	// The epoch is read before the end of the log, so that all changes of earlier epochs lie before that end.
	epoch := n.epoch.current.Load()
	waiter, err := n.awaitChange(ctx, &req)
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
	if err := cmp.Or(n.Unavailable(), n.disk.Check(req.Generation)); err != nil {
		return page, err
	}

	req.After = waiter.Stop()
	epoch = n.epoch.current.Load()
	_, end, _ := n.changes.Ask(req.Keyspace) // If the log is gone, end is 0, and the position counts as forgotten.
	return n.readChanges(ctx, &req, end, epoch)
}

// awaitChange starts a wait at the end of the keyspace's log.
func (n *Node) awaitChange(ctx context.Context, req *coord.ChangesRequest) (*changelog.Waiter, error) {
	for {
		if err := cmp.Or(n.Unavailable(), n.disk.Check(req.Generation)); err != nil {
			return nil, err
		}
		if waiter := n.changes.Await(req.Keyspace, req.Filter); waiter != nil {
			return waiter, nil
		}

		// A keyspace has no log until somebody asks for it, and only the committer may start one.
		keyspace := strings.Clone(req.Keyspace)
		watch := func() error { return n.changes.Watch(keyspace, n.db.commit) }
		if err := n.calls.run(ctx, 0, watch); err != nil {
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
	case n.readers <- struct{}{}:
		defer func() { <-n.readers }()
	case <-ctx.Done():
		return coord.ChangesPage{}, fmt.Errorf("%w: read changes: %w", coord.ErrReplicaUnavailable, ctx.Err())
	}

	n.content.RLock() // A wipe must not delete the log during the read.
	defer n.content.RUnlock()
	if err := n.Unavailable(); err != nil {
		return coord.ChangesPage{}, err
	}
	return n.changes.Read(req, end, epoch)
}
