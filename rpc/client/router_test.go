package client

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
	"github.com/pairdb/coordinator/ring"
	"github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// routed is a client in virtual time that never connects. Its tenant "t" has no tags.
type routed struct{ *Client }

func withRouted(t *testing.T, groups []string, test func(*testing.T, routed)) {
	virtualtime.Test(t, func(t *testing.T) {
		var addresses []string
		for i := range groups {
			addresses = append(addresses, fmt.Sprint("passthrough:///c", i))
		}
		dialed, err := Dial(strings.Join(addresses, ","), Options{})
		if err != nil {
			t.Fatal(err)
		}
		c := routed{dialed}
		defer c.Close()
		c.hear(groups)
		c.hearRule("t", "key")
		test(t, c)
	})
}

// threes returns what the coordinators of some full groups say.
func threes(groups int) (texts []string) {
	for i := range 3 * groups {
		texts = append(texts, fmt.Sprintf("group-%d/150", i/3+1))
	}
	return texts
}

// hear lets each connection name a group, and waits for the router.
func (c routed) hear(groups []string) {
	for i, text := range groups {
		c.router.noteGroup((*c.conns.Load())[i], text)
	}
	time.Sleep(2 * minRest)
}

func (c routed) hearRule(tenant, rule string) {
	answered := &call{tenant: tenant}
	answered.advice.noteRule(rule)
	c.router.observe(answered, nil)
}

func (c routed) choose(key string) int {
	return int(c.firstChoice(&call{tenant: "t", key: key})) % len(*c.conns.Load())
}

// spread returns how many calls each connection gets, of a number that go to some keys in turn.
func (c routed) spread(calls, keys int) []int {
	counts := make([]int, len(*c.conns.Load()))
	for i := range calls {
		counts[c.choose(fmt.Sprint(i%keys))]++
	}
	return counts
}

// misses returns how many of 1,000 keys go to a connection outside the group that a cluster would choose.
func (c routed) misses(t *testing.T, groups []string) (missed int) {
	var nodes []ring.Node
	for i, text := range groups {
		if name, tokens, ok := parseGroup(text); ok {
			nodes = append(nodes, ring.Node{ID: fmt.Sprint("n", i), Group: name, VirtualNodes: tokens})
		}
	}
	cluster, err := ring.New(nodes)
	if err != nil {
		t.Fatal(err)
	}
	for i := range 1000 {
		key := fmt.Sprint(i)
		first := cluster.Replicas(nil, ring.Partitioner{Tenant: "t"}.Token(key), 1)[0]
		if !strings.HasPrefix(groups[c.choose(key)], cluster.Nodes()[first].Group+"/") {
			missed++
		}
	}
	return missed
}

func TestRoutesAgreeWithTheRingAndFollowARegrouping(t *testing.T) {
	groups := threes(4)
	groups[1] = "group-1/200"
	withRouted(t, groups, func(t *testing.T, c routed) {
		if missed := c.misses(t, groups); missed > 0 {
			t.Errorf("%d keys miss their group", missed)
		}
		slices.Reverse(groups)
		c.hear(groups)
		if missed := c.misses(t, groups); missed > 0 {
			t.Errorf("after a regrouping, %d keys miss their group", missed)
		}
	})
}

func TestNoConnectionGetsMuchMoreThanItsShare(t *testing.T) {
	const calls = 30_000
	for name, load := range map[string]struct {
		groups []string
		keys   int
	}{
		"a hot key":               {threes(4), 1},
		"a hot key on many nodes": {threes(10), 1},
		"a group of one":          {threes(3)[:7], calls},
	} {
		withRouted(t, load.groups, func(t *testing.T, c routed) {
			bound := calls*3/2/len(load.groups) + loadBurst + 1
			if counts := c.spread(calls, load.keys); slices.Max(counts) > bound {
				t.Errorf("%s: the connections get %v, want at most %d", name, counts, bound)
			}
		})
	}
}

func TestConnectionWithoutAValidGroupStaysInTheRoundRobin(t *testing.T) {
	for _, text := range []string{
		"", "group-3", "/150", "group-3/0", "group-3/-1", "group-3/4097", "group-3/99999999999999999999",
		"group-3/1/1", strings.Repeat("g", 1<<20) + "/150",
	} {
		withRouted(t, append(threes(2), text), func(t *testing.T, c routed) {
			counts := c.spread(70, 1)
			slices.Sort(counts[:6])
			if !slices.Equal(counts, []int{0, 0, 0, 20, 20, 20, 10}) {
				t.Errorf("with %.20q, the connections get %v", text, counts)
			}
		})
	}
}

func TestRoutesFollowTheAddresses(t *testing.T) {
	groups := threes(3)
	withRouted(t, groups, func(t *testing.T, c routed) {
		gone := (*c.conns.Load())[:3]
		c.replace(gone, nil)
		c.spread(1, 1)
		c.hear(nil)
		if missed := c.misses(t, groups[3:]); missed > 0 {
			t.Errorf("after a removal, %d keys miss their group", missed)
		}

		c.replace(nil, gone)
		c.spread(1, 1)
		c.hear(nil)
		if missed := c.misses(t, slices.Concat(groups[3:], groups[:3])); missed > 0 {
			t.Errorf("after an addition, %d keys miss their group", missed)
		}
	})
}

func TestChangingGroupsRarelyRebuildTheRoutes(t *testing.T) {
	withRouted(t, threes(2), func(t *testing.T, c routed) {
		tables := map[*routeTable]bool{}
		for i := range 1000 {
			c.router.noteGroup((*c.conns.Load())[0], fmt.Sprintf("group-%d/150", i))
			time.Sleep(time.Millisecond)
			tables[c.router.table.Load()] = true
		}
		if len(tables) > 11 {
			t.Errorf("%d tables were built in a second", len(tables))
		}
	})
}

func TestOneGroupOrAddressIsNotRouted(t *testing.T) {
	withRouted(t, threes(1), func(t *testing.T, c routed) {
		if c.router.table.Load() != nil {
			t.Error("one group has routes")
		}
	})
	withRouted(t, []string{"group-1/150"}, func(t *testing.T, c routed) {
		c.hear([]string{"group-1/150", "group-2/150"}) // One address gets two connections.
		if _, known := c.router.tenant("t"); known || c.router.table.Load() != nil {
			t.Error("one address has routes")
		}
	})
}

func TestRouterKeepsFewTenantsAndGuessesNoRule(t *testing.T) {
	withRouted(t, threes(2), func(t *testing.T, c routed) {
		for i := range maxRoutedTenants + 10 {
			c.hearRule(fmt.Sprint(i), "tag")
		}
		kept := 0
		for range c.router.tenants.Range {
			kept++
		}
		if kept > maxRoutedTenants {
			t.Errorf("%d tenants are kept", kept)
		}

		c.hearRule("t", "")
		c.hearRule("t", "a later rule")
		if counts := c.spread(60, 1); slices.Max(counts) != 10 {
			t.Errorf("without a rule, the connections get %v", counts)
		}
	})
}

func TestRoutingDoesNotAllocate(t *testing.T) {
	withRouted(t, threes(4), func(t *testing.T, c routed) {
		get := &call{tenant: "t", key: "k"}
		allocations := testing.AllocsPerRun(100, func() {
			c.firstChoice(get)
			c.router.noteGroup((*c.conns.Load())[0], "group-1/150")
			get.advice.noteRule("key")
			c.router.observe(get, nil)
		})
		if allocations > 0 {
			t.Errorf("a call makes %v allocations", allocations)
		}
	})
}

func TestWaitForALeaseIsNotRouted(t *testing.T) {
	withRouted(t, threes(4), func(t *testing.T, c routed) {
		for home := uint32(1); home <= 12; home++ {
			if got := c.firstChoice(&call{tenant: "t", key: "l", unary: new(leaseCall), home: home}); got != home {
				t.Errorf("a wait at %d goes to %d", home, got)
			}
		}
	})
}

func TestKeyedWriteIsRoutedOnlyBesideItsRecord(t *testing.T) {
	put := func(key string) *call { return &call{key: key, idempotencyKey: "id"} }
	commit := func(key, idempotencyKey string, stampMs int64) *call {
		rpc := &commitCall{request: new(coordinatorpb.TransactRequest), keys: []string{key}}
		return &call{unary: rpc, idempotencyKey: idempotencyKey, stampMs: stampMs}
	}
	for i, c := range []struct {
		rule   ring.PartitionRule
		call   *call
		routed bool
	}{
		{ring.ByKey, put("{a}k"), false},
		{ring.ByTenant, put("k"), true},
		{ring.ByTag, put("{a}k"), true},
		{ring.ByTag, put("k"), false},
		{ring.ByTag, put("{" + strings.Repeat("a", coord.MaxIDBytes) + "}"), false},
		{ring.ByKey, commit("k", "", 0), true},
		{ring.ByKey, commit("{a}k", "id", 1), false},
		{ring.ByTag, commit("{a}k", "id", 1), true},
		{ring.ByTag, commit("{a}k", "id{a}", 0), true},
		{ring.ByTag, commit("{a}k", "id", 0), false},
	} {
		if _, routed := c.call.token(c.rule); routed != c.routed {
			t.Errorf("call %d is routed: %t, want %t", i, routed, c.routed)
		}
	}
}
