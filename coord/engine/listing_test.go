package engine_test

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

func TestListingOfManyNodes(t *testing.T) {
	const nodes, limit = 24, 24
	cluster := newCluster(t, nodes)
	var sent, continued atomic.Int64
	var failing atomic.Bool
	var start atomic.Pointer[coord.Position] // of the page
	for _, g := range cluster.nodes {
		g.scan = func(ctx context.Context, r coord.ScanRequest) (coord.ScanPage, error) {
			page, err := g.Replica.Scan(ctx, r)
			if r.Prefix == "" { // maintenance
				return page, err
			}
			if r.After != nil && (start.Load() == nil || *r.After != *start.Load()) {
				if continued.Add(1); failing.Load() {
					return coord.ScanPage{}, coord.ErrReplicaUnavailable
				}
			}
			sent.Add(int64(len(page.Items)))
			return page, err
		}
	}
	c := cluster.start(t, "c1", nil)
	// Half of the keys are so close together that a few nodes have whole pages.
	var want []string
	for i := 0; len(want) < 40*limit; i++ {
		if key := fmt.Sprint("k", i); len(want)%2 == 0 || ring.KeyToken("shop", key) < 1<<56 {
			put(t, c, key, "value", coord.All)
			want = append(want, key)
		}
	}
	slices.Sort(want)
	list := func() (pages int) {
		t.Helper()
		var keys []string
		for ; pages == 0 || start.Load() != nil; pages++ {
			page, err := c.Keys(t.Context(), coord.KeysRequest{Tenant: "shop", Prefix: "k", After: start.Load(), Limit: limit})
			if err != nil {
				t.Fatal(err)
			}
			keys = append(keys, page.Keys...)
			start.Store(page.Next)
		}
		if slices.Sort(keys); !slices.Equal(keys, want) {
			t.Errorf("%d keys are listed, want each of %d once", len(keys), len(want))
		}
		return pages
	}
	if pages := list(); pages != len(want)/limit || continued.Load() == 0 {
		t.Errorf("%d pages with %d continued scans, want %d full ones", pages, continued.Load(), len(want)/limit)
	}
	if perKey := int(sent.Load()) / len(want); perKey > nodes/2 {
		t.Errorf("the nodes sent %d keys for each one that was listed", perKey)
	}
	failing.Store(true)
	list()
}
