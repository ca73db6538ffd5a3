package cluster

import (
	"cmp"
	"errors"
	"slices"

	"github.com/pairdb/coordinator/coord"
)

// Matching returns the keys of all pages of a query, and waits for its index to be built.
// The tenant and the limit are optional.
func (c *Cluster) Matching(req coord.QueryRequest) (keys []string) {
	req.Tenant = cmp.Or(req.Tenant, Tenant)
	req.Limit = cmp.Or(req.Limit, coord.MaxScanPage)
	c.Until("the index is usable", func() bool {
		all, err := c.Query(req)
		if err != nil && !errors.Is(err, coord.ErrIndexBuilding) {
			c.Fatalf("the query %+v: %v", req, err)
		}
		keys = all.Keys
		return err == nil
	})
	return keys
}

// ExpectMatching checks that a query finds exactly some keys, in any order, both by an index and by a scan.
func (c *Cluster) ExpectMatching(when string, req coord.QueryRequest, want ...string) {
	want = slices.Sorted(slices.Values(want))
	for _, req.Scan = range []bool{false, true} {
		got := slices.Sorted(slices.Values(c.Matching(req)))
		if !slices.Equal(got, want) {
			c.Errorf("%s, with scan %t, %s matches %q, want %q", when, req.Scan, req.Where, got, want)
		}
	}
}
