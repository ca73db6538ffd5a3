package conformance

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

func (c *replicaCase) drop(tenant, key string, h coord.Head) *coord.Call {
	c.t.Helper()
	call := c.do(&coord.Call{Kind: coord.CallDrop, Keyspace: tenant, Key: key, Version: coord.Version{Head: h}})
	if call.Err != nil {
		c.t.Fatalf("drop %s of key %.40q: %v", &h, key, call.Err)
	}
	return call
}

// wantLowWater checks the low-water mark that head and read calls return.
func (c *replicaCase) wantLowWater(tenant, key string, want int64) {
	c.t.Helper()
	for _, kind := range []coord.CallKind{coord.CallHead, coord.CallRead} {
		call := c.do(&coord.Call{Kind: kind, Keyspace: tenant, Key: key})
		if call.Err != nil || call.LowWaterMark != want {
			c.t.Errorf("%s of key %q: low-water mark %d and error %v, want %d",
				kind, key, call.LowWaterMark, call.Err, want)
		}
	}
}

func dropExactly(c *replicaCase) {
	c.open()
	v := version(now(), "c1", "value")
	c.apply("t", "k", v)
	keys := c.describe().Keys
	for name, other := range map[string]coord.Version{
		"older":             version(v.Timestamp-1, "c1", ""),
		"newer":             version(v.Timestamp+1, "c1", ""),
		"of another writer": version(v.Timestamp, "c2", ""),
	} {
		if call := c.drop("t", "k", other.Head); !sameHead(call.Held.Head, v.Head) {
			c.t.Errorf("drop of a version that is %s: returned %s, want %s", name, &call.Held.Head, &v.Head)
		}
		c.holds("t", "k", v)
	}
	if call := c.drop("t", "k", v.Head); call.Held.Exists() {
		c.t.Errorf("after the drop the response is %s, want absent", &call.Held.Head)
	}
	c.holds("t", "k", coord.Version{})
	c.wantPositions(c.scan("t", "", 10), nil)
	if got := c.describe().Keys; got != keys-1 {
		c.t.Errorf("%d keys are counted after the drop, %d before", got, keys)
	}
	c.drop("t", "k", v.Head)
	c.drop("t", "never written", v.Head)
	if got := c.describe().Keys; got != keys-1 {
		c.t.Errorf("%d keys are counted after drops of nothing, want %d", got, keys-1)
	}
}

func pruneSelected(c *replicaCase) {
	c.open()
	ctx := c.t.Context()
	// The first call gives the empty node the cluster version.
	req := coord.PruneRequest{Topology: coord.TopologyID{Epoch: coord.ClusterVersion4.FirstEpoch() + 1}}
	if resp, err := coord.Ask(ctx, c.r, coord.Header{}, req); err != nil || resp.Keyspace != "" {
		c.t.Fatalf("prune an empty node: got %+v and error %v", resp, err)
	}
	v := version(now(), "c1", "value")
	for _, key := range []string{"before", "moved", "owned"} {
		c.apply("t", key, v)
	}
	c.apply("u", "moved", v)

	owned := plainToken("t", "owned")
	req.Keyspace = "t"
	req.Start = "c"
	req.Spans = []ring.Span{{Last: owned - 1}, {First: owned + 1, Last: ring.Everything().Last}}
	resp, err := coord.Ask(ctx, c.r, coord.Header{}, req)
	if err != nil || resp.Keyspace != "u" || resp.Visited != 2 || resp.Dropped != 1 || resp.Incarnation == 0 {
		c.t.Errorf("got %+v and error %v, want 1 of 2 keys dropped, and the next keyspace", resp, err)
	}
	c.holds("t", "before", v)
	c.holds("t", "moved", coord.Version{})
	c.holds("t", "owned", v)
	c.holds("u", "moved", v)

	req.Topology.Epoch--
	if _, err := coord.Ask(ctx, c.r, coord.Header{}, req); !errors.As(err, new(*coord.StaleRingError)) {
		c.t.Errorf("prune at an older epoch: got error %v", err)
	}
}

func dropPlaceholder(c *replicaCase) {
	c.open()
	at := now()
	placeholder := version(at, "c1", "")
	placeholder.Tombstone = true
	placeholder.History = new(coord.Head).Repeated()
	c.apply("t", "k", placeholder)
	c.drop("t", "k", placeholder.Head)
	c.holds("t", "k", coord.Version{})

	late := c.do(&coord.Call{
		Kind: coord.CallApply, Intent: coord.IntentWrite, Keyspace: "t", Key: "k", Version: version(at-1, "c2", "late"),
	})
	if !errors.As(late.Err, new(*coord.PreemptedError)) {
		c.t.Errorf("a write below the dropped placeholder: error %v, want it preempted", late.Err)
	}
	c.wantLowWater("t", "other", 0)
}

func dropSizes(c *replicaCase) {
	c.open()
	at := now()
	for i, size := range []int{0, 10, 5 << 10, 100_000, 1 << 20, 10} {
		v := version(at+2*int64(i), "c1", "")
		v.Value = noise(size)
		c.apply("t", "k", v)
		c.holds("t", "k", v)
		c.drop("t", "k", v.Head)
		c.holds("t", "k", coord.Version{})
		c.apply("t", "k", v) // only a tombstone raises the low-water mark
		c.holds("t", "k", v)
	}
}

func dropRaisesLowWater(c *replicaCase) {
	c.open()
	at := now()
	c.wantLowWater("t", "k", 0)
	first := deletion(at, "c1")
	second := deletion(at-100, "c1")
	c.apply("t", "k", first)
	c.wantLowWater("t", "k", 0)
	c.drop("t", "k", first.Head)
	c.wantLowWater("t", "k", at)
	c.holds("t", "k", coord.Version{})
	c.preempted(c.send(coord.IntentWrite, "k", second))
	c.send(coord.IntentRepair, "k", second)
	c.holds("t", "k", second)
	c.drop("t", "k", second.Head)
	c.wantLowWater("t", "k", at) // the highest one is kept
	again := version(at+1, "c1", "again")
	c.apply("t", "k", again)
	c.holds("t", "k", again)
	c.wantLowWater("t", "k", at)
	// A key in another range has no low-water mark.
	for i := 0; ; i++ {
		key := fmt.Sprint("other", i)
		if coord.RangeOf(plainToken("t", key)) != coord.RangeOf(plainToken("t", "k")) {
			c.wantLowWater("t", key, 0)
			return
		}
	}
}

func dropLive(c *replicaCase) {
	c.open()
	v := version(now(), "c1", "value")
	c.apply("t", "k", v)
	c.drop("t", "k", v.Head)
	ends := version(now(), "c1", "value")
	ends.Expires = now() + int64(time.Hour)
	c.apply("t", "k", ends)
	c.drop("t", "k", ends.Head)
	c.holds("t", "k", coord.Version{})
	c.wantLowWater("t", "k", 0)
}

func dropExpired(c *replicaCase) {
	c.open()
	v := version(now()-int64(time.Minute), "c1", "value")
	v.Expires = v.Timestamp + int64(time.Second)
	c.apply("t", "k", v)
	c.holds("t", "k", v) // the engine decides what has expired
	c.drop("t", "k", v.Head)
	c.holds("t", "k", coord.Version{})
	c.wantLowWater("t", "k", v.Timestamp)
}

// aboveLowWater drops a tombstone with a timestamp from a broken clock. The next
// version must be above it, and so must be accepted.
func aboveLowWater(c *replicaCase) {
	c.open()
	gone := deletion(now()+int64(c.suite.MaxClockOffset+time.Hour), "c1")
	c.repair("k", gone)
	c.drop("t", "k", gone.Head)
	tooFar := version(gone.Timestamp+int64(time.Minute), "c2", "far above")
	c.rejected(c.do(&coord.Call{
		Kind: coord.CallApply, Intent: coord.IntentWrite, Keyspace: "t", Key: "k", Version: tooFar,
	}))
	c.holds("t", "k", coord.Version{})
	above := version(gone.Timestamp+1, "c2", "just above")
	c.wantHeld(c.apply("t", "k", above), above)
	c.holds("t", "k", above)
}

func lowWaterKept(c *replicaCase) {
	if c.suite.Reopen == nil {
		c.t.Fatal("the suite needs Reopen")
	}
	c.open()
	gone := deletion(now(), "c1")
	c.apply("t", "k", gone)
	c.drop("t", "k", gone.Head)
	keys := c.describe().Keys
	c.r = c.suite.Reopen(c.t, c.r)
	c.wantLowWater("t", "k", gone.Timestamp)
	c.holds("t", "k", coord.Version{})
	if got := c.describe().Keys; got != keys {
		c.t.Errorf("%d keys are counted after reopening, %d before", got, keys)
	}
}

// lowWaterMarks checks all low-water marks after raising some.
func (c *replicaCase) lowWaterMarks(raise []coord.LowWaterMark, want ...coord.LowWaterMark) {
	c.t.Helper()
	got, err := ask(c, coord.LowWaterMarksRequest{Raise: raise})
	if err != nil {
		c.t.Fatalf("raise low-water marks %v: %v", raise, err)
	}
	slices.SortFunc(want, func(f, g coord.LowWaterMark) int { return int(f.Range) - int(g.Range) })
	if !slices.Equal(got, want) {
		c.t.Errorf("after raising %v the low-water marks are %v, want %v", raise, got, want)
	}
}

func rangeOfKey(key string) uint16 { return coord.RangeOf(plainToken("t", key)) }

func lowWaterRaised(c *replicaCase) {
	c.open()
	c.lowWaterMarks(nil)
	gone := deletion(now(), "c1")
	c.apply("t", "k", gone)
	c.drop("t", "k", gone.Head)
	own := coord.LowWaterMark{Range: rangeOfKey("k"), Timestamp: gone.Timestamp}
	c.lowWaterMarks(nil, own)
	other := coord.LowWaterMark{Range: own.Range ^ 1, Timestamp: 7}
	c.lowWaterMarks([]coord.LowWaterMark{{Range: own.Range, Timestamp: own.Timestamp - 1}, other}, own, other)
	c.wantLowWater("t", "k", own.Timestamp)
	own.Timestamp = own.Timestamp + 5
	other.Timestamp = 8
	c.lowWaterMarks([]coord.LowWaterMark{own, other}, own, other)
	c.wantLowWater("t", "k", own.Timestamp)
	// Raise the low-water marks of all ranges.
	all := make([]coord.LowWaterMark, 1<<coord.RangeBits)
	for i := range all {
		all[i] = coord.LowWaterMark{Range: uint16(i), Timestamp: own.Timestamp + int64(i)}
	}
	c.lowWaterMarks(all, all...)
	c.lowWaterMarks(nil, all...)
	c.wantLowWater("t", "k", own.Timestamp+int64(own.Range))
}

func raisedKept(c *replicaCase) {
	if c.suite.Reopen == nil {
		c.t.Fatal("the suite needs Reopen")
	}
	c.open()
	raise := []coord.LowWaterMark{{Range: rangeOfKey("k"), Timestamp: now()}}
	c.lowWaterMarks(raise, raise...)
	c.r = c.suite.Reopen(c.t, c.r)
	c.lowWaterMarks(nil, raise...)
	c.wantLowWater("t", "k", raise[0].Timestamp)
}

func lowWaterMalformed(c *replicaCase) {
	c.open()
	for _, f := range []coord.LowWaterMark{
		{Range: 1 << coord.RangeBits, Timestamp: 1}, {Range: 1}, {Range: 1, Timestamp: -1},
	} {
		_, err := ask(c, coord.LowWaterMarksRequest{Raise: []coord.LowWaterMark{{Range: 3, Timestamp: 3}, f}})
		if err == nil {
			c.t.Errorf("low-water mark %d of range %d was accepted", f.Timestamp, f.Range)
		}
	}
	c.lowWaterMarks(nil)
}

func expiryKept(c *replicaCase) {
	c.open()
	at := now()
	for i, size := range []int{0, 10, 5 << 10, 100_000} {
		key := fmt.Sprint("k", i)
		v := version(at, "c1", "")
		v.Expires = at + int64(time.Hour) + int64(i)
		v.Value = noise(size)
		c.wantHeld(c.apply("t", key, v), v)
		c.holds("t", key, v)
		forever := version(at+1, "c1", "")
		c.apply("t", key, forever)
		c.holds("t", key, forever)
	}
}

func expiryMalformed(c *replicaCase) {
	c.open()
	for name, spoil := range map[string]func(*coord.Version){
		"stripped, with a value": func(v *coord.Version) {
			v.Expires = v.Timestamp + 1
			v.Stripped = true
			v.Value = []byte("v")
		},
		"stripped, without one": func(v *coord.Version) {
			v.Expires = 0
			v.Stripped = true
			v.Value = nil
		},
		"negative":              func(v *coord.Version) { v.Expires = -1 },
		"before it was written": func(v *coord.Version) { v.Expires = v.Timestamp },
		"of a tombstone": func(v *coord.Version) {
			v.Expires = v.Timestamp + 1
			v.Tombstone = true
			v.Value = nil
		},
	} {
		v := version(now(), "c1", name)
		spoil(&v)
		c.rejected(c.do(&coord.Call{
			Kind: coord.CallApply, Intent: coord.IntentRepair, Keyspace: "t", Key: "k", Version: v,
		}))
		c.holds("t", "k", coord.Version{})
	}
}
