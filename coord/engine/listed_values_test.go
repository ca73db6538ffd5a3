package engine_test

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/test/cluster"
)

// valueTraffic counts how the values of listings leave the nodes. The optional hooks run before a node is asked.
type valueTraffic struct {
	scans, scanned, reads atomic.Int64

	onScan func(context.Context, *cluster.Node, *coord.ListRequest) error
	onRead func(*cluster.Node, *coord.Call) (taken bool)
}

type valueCounter struct {
	coord.Replica
	*valueTraffic
	node *cluster.Node
}

func (v valueCounter) Ask(ctx context.Context, h coord.Header, req coord.NodeRequest) (any, error) {
	return cluster.AroundListings(ctx, v.Replica, h, req, v.list)
}

func (v valueCounter) list(
	ctx context.Context, req coord.ListRequest, send cluster.ListFunc,
) (coord.ScanPage, error) {
	if !req.ForClient {
		return send(ctx, req)
	}
	if v.onScan != nil {
		if err := v.onScan(ctx, v.node, &req); err != nil {
			return coord.ScanPage{}, err
		}
	}

	page, err := send(ctx, req)
	v.scans.Add(1)
	for _, item := range page.Items {
		if item.Valued {
			v.scanned.Add(1)
		}
	}
	return page, err
}

func (v valueCounter) Do(call *coord.Call) {
	if call.Kind == coord.CallRead {
		v.reads.Add(1)
		if v.onRead != nil && v.onRead(v.node, call) {
			return
		}
	}
	v.Replica.Do(call)
}

const valuedKeys = 100

func valueOfKey(key string) string { return key + strings.Repeat(".", 1<<10) }

// startWithValues starts a cluster that has the keys from "00" to "99".
func startWithValues(t *testing.T, nodes int, traffic *valueTraffic) *engine.Coordinator {
	c := newCluster(t, nodes)
	e := start(c, nil)
	storeValues(t, c, e, traffic)
	return e
}

// storeValues stores the keys from "00" to "99", and then begins to count.
func storeValues(t *testing.T, c *cluster.Cluster, e *engine.Coordinator, traffic *valueTraffic) {
	for i := range valuedKeys {
		key := fmt.Sprintf("%02d", i)
		put(t, e, key, valueOfKey(key), coord.All)
	}
	for _, n := range c.Nodes() {
		n.Intercept(valueCounter{n.Store(), traffic, n})
	}
}

func wantListedValues(t *testing.T, e *engine.Coordinator, prefix string, want int) {
	t.Helper()
	page := listPage(t, e, coord.KeysRequest{Prefix: prefix, Limit: valuedKeys, Values: true})
	for _, v := range page.Values {
		if key := page.Keys[v.Index]; string(v.Value) != valueOfKey(key) {
			t.Errorf("key %s has the value %.10q", key, v.Value)
		}
	}
	if len(page.Values) != want {
		t.Errorf("the page has %d values, want %d", len(page.Values), want)
	}
}

func TestKV_ListedValuesComeFromOneReplica(t *testing.T) {
	for name, tc := range map[string]struct {
		nodes, keys           int
		prefix                string
		old                   bool
		scans, scanned, reads int64 // These are upper limits.
	}{
		"every node has every key":     {nodes: 3, keys: 100, scans: 2, scanned: 100},
		"nodes that ignore the filter": {nodes: 3, keys: 100, old: true, scans: 2, scanned: 200},
		"more nodes":                   {nodes: 5, keys: 100, scans: 5, scanned: 80, reads: 84},
		"a small page of more nodes":   {nodes: 5, keys: 10, prefix: "1", scans: 5, scanned: 30},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T) {
				v := &valueTraffic{onScan: func(_ context.Context, _ *cluster.Node, req *coord.ListRequest) error {
					if tc.old {
						req.ValueFilter = coord.AllValues
						req.Digest = false
					}
					return nil
				}}
				wantListedValues(t, startWithValues(t, tc.nodes, v), tc.prefix, tc.keys)
				if v.scans.Load() > tc.scans || v.scanned.Load() > tc.scanned || v.reads.Load() > tc.reads {
					t.Errorf("%d scans with %d values, and %d reads", v.scans.Load(), v.scanned.Load(), v.reads.Load())
				}
			})
		})
	}
}

// The node still lists heads, as if its disk hung while its index is cached.
func TestKV_ListingAvoidsANodeThatWithholdsValues(t *testing.T) {
	run(t, func(t *testing.T) {
		var hanging atomic.Pointer[cluster.Node]
		var waits atomic.Int64
		v := &valueTraffic{onScan: func(ctx context.Context, n *cluster.Node, req *coord.ListRequest) error {
			if req.ValueFilter != coord.AllValues {
				return nil
			}
			hanging.CompareAndSwap(nil, n)
			if hanging.Load() == n {
				waits.Add(1)
				<-ctx.Done()
			}
			return ctx.Err()
		}}
		e := startWithValues(t, 3, v)
		for range 3 {
			wantListedValues(t, e, "", valuedKeys)
		}
		if waits.Load() != 1 || v.reads.Load() != valuedKeys {
			t.Errorf("%d pages have waited, and made %d reads", waits.Load(), v.reads.Load())
		}
	})
}

func TestKV_ListedValueIsFetchedFromAnotherHolder(t *testing.T) {
	run(t, func(t *testing.T) {
		v := &valueTraffic{onRead: func(n *cluster.Node, call *coord.Call) bool {
			delay, fails := map[string]time.Duration{"n1": 0, "n2": time.Second}[n.ID]
			if fails {
				time.AfterFunc(delay, func() { call.Finish(coord.ErrReplicaUnavailable) })
			}
			return fails
		}}
		wantListedValues(t, startWithValues(t, 5, v), "", valuedKeys)
	})
}

func TestKV_ListingIgnoresAFetchedValueOfAnotherVersion(t *testing.T) {
	run(t, func(t *testing.T) {
		v := &valueTraffic{onRead: func(n *cluster.Node, call *coord.Call) bool {
			if call.Key == "99" {
				storeOn(t, call.Key, versionAt(time.Now().UnixNano()+1000, valueOfKey("xx")), n)
			}
			return false
		}}
		wantListedValues(t, startWithValues(t, 5, v), "", valuedKeys-1)
	})
}
