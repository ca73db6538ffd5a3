package engine_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
)

// storeOn writes a version of a key to the given nodes, without a coordinator.
func storeOn(t *testing.T, key string, v coord.Version, nodes ...*cluster.Node) {
	for _, n := range nodes {
		mustAsk(t, n, coord.Call{Kind: coord.CallApply, Intent: coord.IntentWrite, Key: key, Version: v})
	}
}

func deletionAt(timestamp int64) coord.Version {
	v := versionAt(timestamp, "")
	v.Tombstone = true
	v.Value = nil
	return v
}

// Each key's last change has missed one node.
func TestKV_FoldersDespiteStaleNodes(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 3)
		e := start(c, nil)
		random := rand.New(rand.NewPCG(1, 0))
		name := func(length int) (s string) {
			for range length {
				s += []string{"/", "a", "é", "-"}[random.IntN(4)]
			}
			return s
		}
		live := map[string]bool{}
		at := time.Now().Add(-time.Second).UnixNano()
		for range 150 {
			at += 10
			key := name(1 + random.IntN(4))
			expired := versionAt(at+1, "v")
			expired.Expires = at + 2
			last := []coord.Version{versionAt(at+1, key), deletionAt(at + 1), expired}[random.IntN(3)]
			storeOn(t, key, []coord.Version{versionAt(at, ""), deletionAt(at)}[random.IntN(2)], c.Nodes()...)
			i := random.IntN(3)
			storeOn(t, key, last, c.Nodes()[i], c.Nodes()[(i+1)%3])
			live[key] = last.Live(time.Now())
		}
		for round := range 120 {
			if round == 100 {
				c.Node("n2").SetReach(cluster.Rejected)
			}
			req := coord.KeysRequest{
				Prefix: name(random.IntN(2)), Start: name(random.IntN(2) * 2), Delimiter: name(1 + round%4/3),
				Reverse: random.IntN(2) == 0, Limit: 1 + random.IntN(9), Metadata: true,
			}
			var got, want []string
			for key := range live {
				if rest, ok := strings.CutPrefix(key, req.Prefix); ok && live[key] && key >= req.Start {
					want = append(want, req.Prefix+strings.SplitAfter(rest, req.Delimiter)[0])
				}
			}
			for more := true; more; more = req.After != nil {
				page := listPage(t, e, req)
				names := slices.Concat(page.Keys, page.Prefixes)
				if len(names) > req.Limit || (page.Next != nil && len(names) < req.Limit) {
					t.Fatalf("%+v: the page has %q", req, names)
				}
				for i, key := range page.Keys {
					if size := page.Metadata[i].Size; size != len(key) {
						t.Errorf("%s has the size %d", key, size)
					}
				}
				got = append(got, names...)
				req.After = page.Next
			}
			slices.Sort(got)
			slices.Sort(want)
			want = slices.Compact(want)
			if !slices.Equal(got, want) {
				t.Fatalf("%+v: got %q, want %q", req, got, want)
			}
		}
	})
}

func TestKV_FoldersCostOneKeyEach(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 3)
		e := start(c, nil)
		cost := countScans(c, nil)
		at := time.Now().UnixNano()
		for _, folders := range []int{10, 500} {
			prefix := fmt.Sprint(folders, ":")
			for i := range 1000 {
				storeOn(t, fmt.Sprint(prefix, i%folders, "/", i), versionAt(at, "v"), c.Nodes()...)
			}
			for _, reverse := range []bool{false, true} {
				page := listPage(t, e, coord.KeysRequest{Prefix: prefix, Delimiter: "/", Reverse: reverse, Limit: 1000})
				if calls, keys := cost.take(); len(page.Prefixes) != folders || calls != 2 || keys != folders {
					t.Errorf("%d of %d folders took %d scans with %d keys", len(page.Prefixes), folders, calls, keys)
				}
			}
		}
		for i := range 999 {
			storeOn(t, fmt.Sprint("500:", i%500, "/", i), deletionAt(at+1), c.Nodes()[1:]...)
		}
		page := listPage(t, e, coord.KeysRequest{Prefix: "500:", Delimiter: "/", Limit: 1000})
		// The other nodes hide what the first scan has settled, so the second is repeated for their votes.
		if calls, _ := cost.take(); !slices.Equal(page.Prefixes, []string{"500:499/"}) || calls > 3*4 {
			t.Errorf("beside a node that has missed the deletions, %q took %d scans", page.Prefixes, calls)
		}
	})
}

func TestKV_PageAsksAMajorityFirst(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 3)
		var failNext atomic.Bool
		e := start(c, nil)
		cost := countScans(c, func(coord.ListRequest) bool { return failNext.Swap(false) })
		at := time.Now().UnixNano()
		storeOn(t, "same", versionAt(at, "v"), c.Nodes()...)
		for i, n := range c.Nodes() { // Each node lacks one key.
			storeOn(t, fmt.Sprint("differs", i), versionAt(at, "v"), n, c.Nodes()[(i+1)%3])
		}
		expect := func(prefix string, keys, scans int) {
			t.Helper()
			began := time.Now()
			page := listPage(t, e, coord.KeysRequest{Prefix: prefix, Limit: 1000})
			if calls, _ := cost.take(); len(page.Keys) != keys || calls != scans {
				t.Fatalf("%q took %d scans, want %d keys and %d scans", page.Keys, calls, keys, scans)
			}
			if took := time.Since(began); took > 50*time.Millisecond {
				t.Fatalf("%q took %v of virtual time", page.Keys, took)
			}
		}
		expect("same", 1, 2)
		expect("differs", 3, 4) // The node that has sent a digest is asked again.
		failNext.Store(true)
		expect("same", 1, 3)
		for _, n := range c.Nodes() {
			n.SetReach(cluster.Silent)
			if got := listAll(t, e, coord.KeysRequest{}); len(got) != 4 {
				t.Fatalf("beside a silent node: %q", got)
			}
			n.SetReach(cluster.Up)
			listAll(t, e, coord.KeysRequest{}) // A response makes the node healthy again.
		}
	})
}

func TestKV_ListingOfOneKeyAsksOnlyItsReplicas(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 7)
		e := start(c, nil)
		cost := countScans(c, nil)
		for _, key := range []string{"aaa", "aa", "a"} {
			put(t, e, key, key, coord.All)
			page := listPage(t, e, coord.KeysRequest{Prefix: key, End: key + "\x01", Metadata: true, Limit: 1})
			if calls, _ := cost.take(); len(page.Keys) != 1 || page.Metadata[0].Size != len(key) || calls != 2 {
				t.Errorf("%s: %+v took %d scans", key, page, calls)
			}
		}
	})
}
