package pebble

import (
	"context"
	"fmt"
	"time"
)

const (
	reclaimEvery = 5 * time.Second
	reclaimLeast = 4 << 20
)

// reclaim gives the disk space of deleted data back on an idle node. A deletion frees space
// when compactions have brought it to the data. On a busy node, other writes cause them. A
// node that refuses writes because its disk is full has to do it by itself.
func (n *Node) reclaim() {
	ctx, cancel := context.WithCancel(context.Background())
	n.running.Go(func() {
		<-n.stop
		cancel()
	})
	look := time.NewTicker(reclaimEvery)
	defer look.Stop()
	for {
		select {
		case <-n.stop:
			return
		case <-look.C:
		}
		idle := n.commits.written.Swap(0) < reclaimLeast
		deleted := n.commits.deleted.Load()
		if !idle || deleted < reclaimLeast || deleted < int64(n.Stats().FileBytes/4) {
			continue
		}
		n.commits.deleted.Add(-deleted)
		if err := n.db.Compact(ctx, []byte{nsIndex}, []byte{nsValue + 1}, true); err != nil && ctx.Err() == nil {
			n.warn(fmt.Errorf("reclaim disk space: %w", explain(err)))
		}
	}
}
