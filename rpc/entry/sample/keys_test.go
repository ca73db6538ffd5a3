package sample

import (
	"fmt"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/keyname"
)

func TestHotKeys(t *testing.T) {
	k := Keys{Keyspace: func(tenant string) string { return tenant }}
	began := time.Unix(3000, 0)
	for range 3 {
		k.Add("shop", "a/1", false, began)
	}
	for _, key := range []string{"a/1", keyname.Stored(2, "a/1"), "b", "", coord.LeaseKey("a/l")} {
		k.Add("shop", key, true, began.Add(30*time.Second))
	}
	for i := range 10 * shards {
		k.Add(fmt.Sprint("other", i), "a/secret", true, began)
	}
	for _, c := range []struct {
		keyspace, prefix string
		after            time.Duration
		want             string
	}{
		{"shop", "", 59 * time.Second, "0 a/1 3 1;2 a/1 0 1;0 b 0 1;"},
		{"shop", "a/", 59 * time.Second, "0 a/1 3 1;2 a/1 0 1;"},
		{"shop", "b", 89 * time.Second, "0 b 0 1;"},
		{"shop", "", 90 * time.Second, ""},
		{"successor", "", 59 * time.Second, ""},
	} {
		hot, err := k.Hot(&coord.Tenant{ID: "shop", Keyspace: c.keyspace}, c.prefix, began.Add(c.after))
		got := ""
		for _, h := range hot.GetKeys() {
			got += fmt.Sprintf("%d %s %d %d;", h.Database, h.Key, h.Reads, h.Writes)
		}
		if err != nil || got != c.want {
			t.Errorf("%+v: %q, %v", c, got, err)
		}
	}
}

func TestBoundedSampleFindsALateHotKey(t *testing.T) {
	k := Keys{Keyspace: func(tenant string) string { return tenant }}
	now := time.Unix(3000, 0)
	for i := range 50_000 {
		k.Add("shop", fmt.Sprint(i), false, now)
	}
	for range 50_000 {
		k.Add("shop", "hot", false, now)
	}
	hot, err := k.Hot(&coord.Tenant{ID: "shop", Keyspace: "shop"}, "", now)
	if err != nil || len(hot.Keys) != maxHotKeys || len(k.shard("shop").windows[0].reservoir) != reservoirSize {
		t.Fatalf("%d keys, %v", len(hot.GetKeys()), err)
	}
	// The bounds are nine standard deviations from the mean.
	if first := hot.Keys[0]; first.Key != "hot" || first.Reads < 30_000 || first.Reads > 70_000 {
		t.Errorf("the busiest key is %v", first)
	}
}
