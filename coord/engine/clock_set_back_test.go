package engine_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// setBack makes the first nodes promise ballots while their clocks are hours ahead, each by
// another amount, and then corrects the clocks.
func (c *cluster) setBack(t *testing.T, nodes int, keys ...string) {
	for i := range nodes {
		g, ahead := c.nodes[fmt.Sprint("storage-", i+1)], time.Duration(i+1)*time.Hour
		g.behind.Store(-int64(ahead))
		for _, key := range keys {
			mustAsk(t, g, coord.Call{Kind: coord.CallPrepare, Key: key, Version: versionAt(time.Now().Add(ahead).UnixNano(), "")})
		}
		g.behind.Store(0)
	}
}

func TestWritesContinueAfterClocksWereSetBack(t *testing.T) {
	for wrong := 1; wrong <= 3; wrong++ {
		t.Run(fmt.Sprint(wrong, " of 3"), func(t *testing.T) {
			cluster := newCluster(t, 3)
			cluster.setBack(t, wrong, "one", "quorum", "all", "conditional")
			c := cluster.start(t, "c1", nil)
			for key, write := range map[string]func(key, value string){
				"one":         func(key, value string) { put(t, c, key, value, coord.One) },
				"quorum":      func(key, value string) { put(t, c, key, value, coord.Quorum) },
				"all":         func(key, value string) { put(t, c, key, value, coord.All) },
				"conditional": func(key, value string) { changeIf(t, c, key, value) },
			} {
				for _, value := range []string{"first", "second", "third"} {
					write(key, value)
					if got, err := get(t, c, key, coord.All); err != nil || got != value {
						t.Fatalf("%s is %q, %v; want %q", key, got, err, value)
					}
				}
			}
		})
	}
}

func TestQuorumIgnoresOneClockThatWasSetBack(t *testing.T) {
	cluster := newCluster(t, 3)
	keys := []string{"a", "b", "c", "d", "e", "f"}
	cluster.setBack(t, 1, keys...)
	c := cluster.start(t, "c1", nil)
	for _, key := range keys {
		put(t, c, key, "plain", coord.Quorum)
		for _, g := range cluster.nodes {
			if h := held(t, g, key); h.Timestamp > time.Now().Add(time.Minute).UnixNano() {
				t.Errorf("%s is %v ahead", key, time.Until(time.Unix(0, h.Timestamp)))
			}
		}
	}
}

func TestValuesExpireInTimeAfterClocksWereSetBack(t *testing.T) {
	cluster := newCluster(t, 3)
	cluster.setBack(t, 3, "k")
	c := cluster.start(t, "c1", nil)
	const ttl = 10 * time.Minute
	for _, idempotencyKey := range []string{"", "", "keyed"} {
		before := time.Now()
		if _, err := c.Write(t.Context(), coord.WriteRequest{Tenant: "shop", Key: "k", Value: []byte("v"), TTL: ttl, IdempotencyKey: idempotencyKey}); err != nil {
			t.Fatal(err)
		}
		if lives := time.Unix(0, exported(t, c)["k"].Expires).Sub(before); lives < ttl || lives > 2*ttl {
			t.Errorf("the value lives for %v, want %v", lives, ttl)
		}
	}
}
