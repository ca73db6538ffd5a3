package cluster

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
)

// Listings writes keys once, deletes some of them, and lists them again and
// again. Every listing must contain exactly the keys that exist. It needs a
// quorum to start.
func Listings(keys int) Workload {
	const prefix = "listed/"
	return func(c *Cluster) func() {
		want := c.Fill(prefix, keys, "listed")
		want = want[len(c.Fill(prefix, keys/4, "")):]
		slices.Sort(want)
		compare := func(ctx context.Context, e *engine.Coordinator) error {
			got, err := list(ctx, e, Tenant, prefix)
			if err == nil && !slices.Equal(got, want) {
				c.Errorf("a listing has %v, want %v", got, want)
			}
			return err
		}
		c.checkBackups(func(_ time.Duration, values Values) error {
			got := slices.DeleteFunc(slices.Sorted(maps.Keys(values)), func(key string) bool { return !strings.HasPrefix(key, prefix) })
			if !slices.Equal(got, want) {
				return fmt.Errorf("it has the keys %v, want %v", got, want)
			}
			return nil
		})
		c.Client(2*time.Second, func() { c.send(false, compare) })
		return func() { c.Must(compare(c.ctx, c.Engine())) }
	}
}

// list returns the sorted keys of a tenant with a prefix, reading several pages.
func list(ctx context.Context, e *engine.Coordinator, tenant, prefix string) (keys []string, err error) {
	req := coord.KeysRequest{Tenant: tenant, Prefix: prefix, Limit: 8}
	for {
		page, err := e.Keys(ctx, req)
		if err != nil {
			return nil, err
		}
		keys = append(keys, page.Keys...)
		if req.After = page.Next; req.After == nil {
			slices.Sort(keys)
			return keys, nil
		}
	}
}
