package cluster

import (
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

// checked returns the result of a call for a page, but makes the call fail if the page is out of bounds.
func (p *Peer) checked(page coord.ScanPage, err error, bounds pageBounds) (coord.ScanPage, error) {
	if err != nil {
		return page, err
	}
	if err := bounds.check(&page); err != nil {
		err = fmt.Errorf("storage node %s: %w", p.Node.ID, err)
		if p.violated != nil {
			p.violated(err)
		}
		return coord.ScanPage{}, err
	}
	return page, nil
}
