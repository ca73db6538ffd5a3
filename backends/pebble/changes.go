package pebble

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// Changes implements coord.Replica.
func (n *Node) Changes(ctx context.Context, req coord.ChangesRequest) (page coord.ChangesPage, err error) {
	if req.Limit < 1 || req.Limit > coord.MaxScanPage || req.Keyspace == "" || strings.IndexByte(req.Keyspace, 0) >= 0 {
		return page, fmt.Errorf("%w: %w: changes of keyspace %q, limit %d",
			coord.ErrReplicaRejected, coord.ErrInvalidRequest, req.Keyspace, req.Limit)
	}
	if req.Now != 0 {
		n.reporter.Hear(time.Unix(0, req.Now), n.opts.Wall())
	}
	timeout := time.NewTimer(req.Wait)
	defer timeout.Stop()
	for known := n.epoch.current.Load(); ; {
		if err := cmp.Or(n.Unavailable(), n.disk.Check(req.Generation)); err != nil {
			return page, err
		}
		// The epoch is read before the end of the change log, so that all changes of earlier epochs lie before that end.
		epoch := n.epoch.current.Load()
		_, end, changed, ok := n.changes.Ask(req.Keyspace)
		if !ok {
			watch := func() error { return n.changes.Watch(req.Keyspace, n.db.commit) }
			if err := n.calls.run(ctx, 0, watch); err != nil {
				return page, fmt.Errorf("watch a keyspace: %w", err)
			}
			continue
		}
		if req.After == 0 || req.After == end && epoch != known {
			return coord.ChangesPage{Next: end, Epoch: epoch}, nil
		}
		if req.After != end {
			n.content.RLock()
			defer n.content.RUnlock()
			return n.changes.Read(&req, end, epoch)
		}
		select {
		case <-changed:
		case <-timeout.C:
			return coord.ChangesPage{Next: end, Epoch: epoch}, nil
		case <-n.background.Done():
		case <-ctx.Done():
			return page, fmt.Errorf("%w: wait for changes: %w", coord.ErrReplicaUnavailable, ctx.Err())
		}
	}
}
