package cluster

import (
	"context"
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// DropAll removes the scanned versions from a node. A key whose version has changed since the scan stays.
func (v *View) DropAll(ctx context.Context, p *Peer, items []coord.ScanItem) error {
	for len(items) > 0 {
		n := min(len(items), dropWindow)
		group := NewCallGroup()
		calls := make([]coord.Call, n)
		for i := range calls {
			calls[i] = dropCall(v, p, &items[i])
			group.Start(p.Replica, &calls[i])
		}
		group.Wait()
		for i := range calls {
			if err := calls[i].Err; err != nil {
				return fmt.Errorf("remove keys from storage node %s: %w", p.Node.ID, err)
			}
		}
		items = items[n:]
		if err := ctx.Err(); err != nil {
			return err
		}
	}
	return nil
}

func dropCall(v *View, p *Peer, item *coord.ScanItem) coord.Call {
	call := coord.Call{
		Kind: coord.CallDrop, Keyspace: item.Position.Keyspace, Key: item.Position.Key, Token: item.Position.Token,
		Epoch: v.Topology.Epoch, Version: coord.Version{Head: item.Head}, Deadline: time.Now().Add(BackgroundTimeout),
	}
	clock := p.NodeClock()
	call.Incarnation, call.NodeClock, call.Generation = clock.Incarnation, clock.Clock, p.Disk.Generation()
	return call
}

const (
	// DropPage is the page size of scans that look for keys to drop.
	DropPage = 1000
	// dropWindow limits how many keys DropAll removes concurrently.
	dropWindow = 256
)
