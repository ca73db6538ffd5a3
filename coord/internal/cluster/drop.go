package cluster

import (
	"context"
	"fmt"
	"slices"

	"github.com/pairdb/coordinator/coord"
)

// DropAll removes the scanned versions from a node. A key whose version has changed since the scan stays.
func (v *View) DropAll(ctx context.Context, p *Peer, items []coord.ScanItem) error {
	for window := range slices.Chunk(items, dropWindow) {
		group := new(CallGroup)
		calls := make([]coord.Call, len(window))
		for i, item := range window {
			calls[i] = v.Call(p, coord.CallDrop, item.Position)
			calls[i].Version.Head = item.Head
			p.NodeClock().Date(&calls[i])
			group.Start(p.Replica, &calls[i])
		}
		group.Wait()
		for i := range calls {
			if err := calls[i].Err; err != nil {
				return fmt.Errorf("remove keys from storage node %s: %w", p.Node.ID, err)
			}
		}
		if err := ctx.Err(); err != nil {
			return err
		}
	}
	return nil
}

const (
	// DropPage is the page size of scans that look for keys to drop.
	DropPage = 1000
	// dropWindow limits how many keys DropAll removes concurrently.
	dropWindow = 256
)
