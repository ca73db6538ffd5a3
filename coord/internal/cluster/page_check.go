package cluster

import (
	"context"
	"fmt"

	"github.com/pairdb/coordinator/coord"
)

// pageBounds is what a request says about every page that a node may return.
type pageBounds struct {
	keyspace string // An empty keyspace permits all.
	order    coord.Order
	after    *coord.Position
}

// check returns a coord.ErrInvariant unless a page is within the bounds, and sorted.
func (b pageBounds) check(page *coord.ScanPage) error {
	previous := b.after
	for i := range page.Items {
		at := &page.Items[i].Position
		if b.keyspace != "" && at.Keyspace != b.keyspace {
			return coord.Invariant("a page of keyspace %q has a key of another keyspace", b.keyspace)
		}
		// A merge would take a misplaced key for one that the other replicas lack, or return it twice.
		if previous != nil && b.order.Compare(*previous, *at) >= 0 {
			return coord.Invariant("item %d of a page of keyspace %q is out of order", i, at.Keyspace)
		}
		previous = at
	}
	if page.Next != nil && previous != nil && b.order.Compare(*page.Next, *previous) < 0 {
		return coord.Invariant("a page of keyspace %q continues before its end", previous.Keyspace)
	}
	return nil
}

// boundsOf returns the bounds of a request for a page.
func boundsOf(req coord.NodeRequest) pageBounds {
	switch req := req.(type) {
	case coord.ListRequest:
		return pageBounds{req.Keyspace, req.Order, req.After}
	case coord.ClaimRangeRequest:
		return pageBounds{req.Keyspace, req.Order, req.After}
	case coord.IndexRequest:
		return pageBounds{req.Keyspace, req.Order, req.After}
	case coord.ScanRequest:
		return pageBounds{req.Keyspace, coord.ByToken, req.After}
	case coord.GarbageRequest:
		return pageBounds{req.Keyspace, coord.ByToken, req.After}
	case coord.SnapshotRequest:
		return pageBounds{req.Keyspace, coord.ByToken, req.After}
	}
	return pageBounds{}
}

// pageChecker asks a peer, and makes a request fail if the response is a page that is out of bounds.
type pageChecker struct{ *Peer }

// Ask implements coord.Asker.
func (p pageChecker) Ask(ctx context.Context, h coord.Header, req coord.NodeRequest) (any, error) {
	resp, err := p.Replica.Ask(ctx, h, req)
	page, isPage := resp.(coord.ScanPage)
	if err != nil || !isPage {
		return resp, err
	}
	if err := boundsOf(req).check(&page); err != nil {
		err = fmt.Errorf("storage node %s: %w", p.Node.ID, err)
		if p.violated != nil {
			p.violated(err)
		}
		return nil, err
	}
	return resp, nil
}
