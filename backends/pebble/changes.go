package pebble

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// Changes implements coord.Replica. It returns the keyspace's changes after req.After, and waits up to req.Wait if
// there are none yet.
func (n *Node) Changes(ctx context.Context, req coord.ChangesRequest) (page coord.ChangesPage, err error) {
	// A zero byte ends the keyspace in a Pebble key, so a name with one could reach into another keyspace's log.
	validKeyspace := req.Keyspace != "" && strings.IndexByte(req.Keyspace, 0) < 0
	if !validKeyspace || req.Limit < 1 || req.Limit > coord.MaxScanPage {
		return page, fmt.Errorf("%w: %w: changes of keyspace %q, limit %d",
			coord.ErrReplicaRejected, coord.ErrInvalidRequest, req.Keyspace, req.Limit)
	}
	if req.Now != 0 {
		// Expiries are logged by the coordinators' clocks, because a coordinator ignores one that comes too early.
		n.reporter.Hear(time.Unix(0, req.Now), n.opts.Wall())
	}

	timeout := time.NewTimer(req.Wait)
	defer timeout.Stop()
	firstEpoch := n.epoch.current.Load()
	for {
		if err := cmp.Or(n.Unavailable(), n.disk.Check(req.Generation)); err != nil {
			return page, err
		}

		// The epoch is read before the end of the log, so that all changes of earlier epochs lie before that end.
		epoch := n.epoch.current.Load()
		_, end, changed, watched := n.changes.Ask(req.Keyspace)
		if !watched {
			// A keyspace has no log until somebody asks for it, and only the committer may start one.
			watch := func() error { return n.changes.Watch(req.Keyspace, n.db.commit) }
			if err := n.calls.run(ctx, 0, watch); err != nil {
				return page, fmt.Errorf("watch a keyspace: %w", err)
			}
			continue
		}

		empty := coord.ChangesPage{Next: end, Epoch: epoch}
		switch {
		case req.After == 0:
			return empty, nil // The caller asks only where the log ends.
		case req.After != end:
			n.content.RLock() // A wipe must not delete the log during the read.
			defer n.content.RUnlock()
			return n.changes.Read(&req, end, epoch)
		case epoch != firstEpoch:
			return empty, nil // The keys may have moved, so the caller may have to ask other nodes.
		}

		select {
		case <-changed:
		case <-n.background.Done(): // The next round reports that the node is closed.
		case <-timeout.C:
			return empty, nil
		case <-ctx.Done():
			return page, fmt.Errorf("%w: wait for changes: %w", coord.ErrReplicaUnavailable, ctx.Err())
		}
	}
}
