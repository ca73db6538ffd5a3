package conformance

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// topologyCases are cases about epochs, dropped versions, old messages, spans
// and checksums.
var topologyCases = []struct {
	name string
	run  func(*replicaCase)
}{
	{"an epoch is adopted with a call of any kind, and lower ones are rejected", epochOfCalls},
	{"an epoch and its topology are kept", epochKept},
	{"an older, conflicting or foreign topology is not kept", topologyOnlyAdvances},
	{"the latest record of each tenant is kept", tenantRecordsOnlyAdvance},
	{"only the changed tenant records are sent", recordsSinceChecksum},
	{"calls without an epoch are not checked", epochUnknown},
	{"what is read at an epoch holds all that lower ones did", epochFence},
	{"a drop forgets just the version that it names", dropExactly},
	{"pruning drops the selected keys of one keyspace", pruneSelected},
	{"a drop of any size of value lets another one take its place", dropSizes},
	{"a dropped placeholder leaves its promise, and no low-water mark", dropPlaceholder},
	{"a dropped tombstone leaves a low-water mark", dropRaisesLowWater},
	{"a dropped value that has not expired leaves no low-water mark", dropLive},
	{"a dropped value that has expired leaves a low-water mark", dropExpired},
	{"a write just above a low-water mark is accepted, however far ahead", aboveLowWater},
	{"low-water marks outlast a reopening", lowWaterKept},
	{"low-water marks are listed, and raised but not lowered", lowWaterRaised},
	{"raised low-water marks outlast a reopening", raisedKept},
	{"low-water marks that no range can have are rejected", lowWaterMalformed},
	{"an expiry comes back as it is", expiryKept},
	{"stripping drops expired values, and keeps their heads, checksums and moments", stripExpired},
	{"a stripped version never replaces a whole copy", strippedKeepsWhole},
	{"a scan shows leases and the ages of dead records", scanLeases},
	{"an expiry that no version can have is rejected", expiryMalformed},
	{"a message for another incarnation of the node is rejected", otherIncarnation},
	{"the node's clock continues and its incarnations are counted", clockGoesOn},
	{"a scan keeps to its span, of one keyspace or all", scanSpan},
	{"the sizes of a span follow overwrites", spanSizes},
	{"a scan for old tombstones omits values and recent tombstones", scanDead},
	{"checksums are those of what is held", checksumsOfHeld},
	{"checksums of many keyspaces", checksumsOfManyKeyspaces},
	{"equal nodes have equal checksums, whatever the way there", checksumsEqual},
	{"checksums after a reopening are those before", checksumsReopened},
	{"scans, checksums and low-water marks at a lower epoch are rejected, at a higher one adopt it", epochOfScans},
	{"describe knows the size", describeBytes},
	{"a generation rises only if something has changed, and is kept", generationRises},
	{"everything is rejected if a greater generation of the disk is known", olderDisk},
	{"only an older disk can be cleared", clearOlder},
}

func (c *replicaCase) wantStale(err error, epoch uint64) {
	c.t.Helper()
	var stale *coord.StaleRingError
	if !errors.As(err, &stale) || stale.Epoch != epoch {
		c.t.Errorf("got error %v, want that the replica knows epoch %d", err, epoch)
	}
	if !errors.Is(err, coord.ErrReplicaRejected) {
		c.t.Errorf("got error %v, want one that wraps ErrReplicaRejected", err)
	}
}

func (c *replicaCase) describe() coord.NodeDescription {
	c.t.Helper()
	d, err := coord.Describe(context.Background(), c.r)
	if err != nil {
		c.t.Fatal(err)
	}
	return d
}

// callsAt returns calls of every kind at an epoch. Their keys do not exist.
func callsAt(epoch uint64) []*coord.Call {
	key := fmt.Sprint("at", epoch)
	return []*coord.Call{
		{Kind: coord.CallHead, Keyspace: "t", Key: key, Epoch: epoch},
		{Kind: coord.CallRead, Keyspace: "t", Key: key, Epoch: epoch},
		{Kind: coord.CallDrop, Keyspace: "t", Key: key, Epoch: epoch, Version: version(now(), "c1", "")},
		{
			Kind: coord.CallApply, Intent: coord.IntentWrite, Keyspace: "t", Key: key + "w", Epoch: epoch,
			Version: version(now(), "c1", "v"),
		},
		{
			Kind: coord.CallApply, Intent: coord.IntentRepair, Keyspace: "t", Key: key + "r", Epoch: epoch,
			Version: version(now(), "c1", "v"),
		},
	}
}

func epochOfCalls(c *replicaCase) {
	c.open()
	kinds := len(callsAt(1))
	for i := range kinds {
		at := uint64(10 + 2*i)
		c.head("t", "cached") // puts the head into a cache, if there is one
		if call := c.do(callsAt(at)[i]); call.Err != nil {
			c.t.Fatalf("%s at a new epoch: %v", call.Kind, call.Err)
		}
		if d := c.describe(); d.Epoch != at {
			c.t.Fatalf("after a call at epoch %d the replica knows %d", at, d.Epoch)
		}
		for _, call := range callsAt(at) {
			c.do(call)
			if call.Err != nil {
				c.t.Errorf("%s at the known epoch: %v", call.Kind, call.Err)
			}
		}
		for _, call := range callsAt(at - 1) {
			c.do(call)
			c.wantStale(call.Err, at)
			c.holds("t", call.Key, coord.Version{})
		}
		lower := c.do(&coord.Call{Kind: coord.CallHead, Keyspace: "t", Key: "cached", Epoch: at - 1})
		c.wantStale(lower.Err, at)
	}
}

func epochKept(c *replicaCase) {
	if c.suite.Reopen == nil {
		c.t.Fatal("the suite needs Reopen")
	}
	c.open()
	want := c.wantTopology
	want(0, "")
	c.adopt(3, "three")
	want(3, "three")
	c.adopt(3, "three")
	want(3, "three")
	c.r = c.suite.Reopen(c.t, c.r)
	want(3, "three")
	if call := c.do(&coord.Call{Kind: coord.CallHead, Keyspace: "t", Key: "k", Epoch: 5}); call.Err != nil {
		c.t.Fatal(call.Err)
	}
	want(5, "three")
	c.adopt(2, "two")
	want(5, "three")
	c.r = c.suite.Reopen(c.t, c.r)
	want(5, "three")
	for _, call := range callsAt(4) {
		c.wantStale(c.do(call).Err, 5)
	}
	c.adopt(5, "five")
	want(5, "five")
	c.r = c.suite.Reopen(c.t, c.r)
	want(5, "five")
}

func epochUnknown(c *replicaCase) {
	c.open()
	c.adopt(7, "seven")
	for _, call := range callsAt(0) {
		c.do(call)
		if call.Err != nil {
			c.t.Errorf("%s without an epoch: %v", call.Kind, call.Err)
		}
	}
	if d := c.describe(); d.Epoch != 7 {
		c.t.Errorf("the replica knows epoch %d, want 7", d.Epoch)
	}
}

// epochFence writes at rising epochs while it reads at the next one. Once a
// read at a higher epoch got its response, no write of a lower epoch may appear.
func epochFence(c *replicaCase) {
	c.open()
	const rounds, writers = 40, 8
	at := now()
	for round := uint64(1); round <= rounds; round++ {
		key := fmt.Sprint("k", round)
		done := make(responses, writers)
		for w := range writers {
			c.r.Do(&coord.Call{
				Kind: coord.CallApply, Intent: coord.IntentWrite, Keyspace: "t", Key: key,
				Token: plainToken("t", key),
				Epoch: round, Deadline: time.Now().Add(responseTimeout),
				Version: version(at+int64(w), "c1", "v"), Caller: done,
			})
		}
		kind := coord.CallHead
		if round%2 == 0 {
			kind = coord.CallRead
		}
		fence := c.do(&coord.Call{Kind: kind, Keyspace: "t", Key: key, Epoch: round + 1})
		if fence.Err != nil {
			c.t.Fatalf("%s at epoch %d: %v", kind, round+1, fence.Err)
		}
		applied := coord.Head{}
		for range writers {
			switch call := <-done; {
			case call.Err == nil && call.Version.Head.Compare(&applied) > 0:
				applied = call.Version.Head
			case call.Err != nil:
				c.wantStale(call.Err, round+1)
			}
		}
		if after := c.head("t", key); !sameHead(after, fence.Held.Head) {
			c.t.Fatalf("round %d: %s at the next epoch showed %s, and now it is %s",
				round, kind, &fence.Held.Head, &after)
		}
		if !sameHead(applied, fence.Held.Head) {
			c.t.Fatalf("round %d: %s was acknowledged, and %s shown", round, &applied, &fence.Held.Head)
		}
	}
}

// heard waits until the node's clock is known.
func (c *replicaCase) heard() (incarnation uint64, clock time.Duration) {
	c.t.Helper()
	for deadline := time.Now().Add(responseTimeout); time.Now().Before(deadline); time.Sleep(time.Millisecond) {
		if heard := c.r.Heartbeat(); heard.Incarnation != 0 {
			return heard.Incarnation, heard.Clock
		}
	}
	c.t.Fatal("the node was not heard")
	return 0, 0
}

func otherIncarnation(c *replicaCase) {
	if c.suite.Reopen == nil {
		c.t.Fatal("the suite needs Reopen")
	}
	c.open()
	v := version(now(), "c1", "value")
	c.apply("t", "held", v)
	incarnation, clock := c.heard()
	mutations := func() []*coord.Call {
		return []*coord.Call{
			{
				Kind: coord.CallApply, Intent: coord.IntentRepair, Keyspace: "t", Key: "k", Version: v,
				Incarnation: incarnation, NodeClock: clock,
			},
			{
				Kind: coord.CallApply, Intent: coord.IntentWrite, Keyspace: "t", Key: "k", Version: v,
				Incarnation: incarnation, NodeClock: clock,
			},
			{Kind: coord.CallDrop, Keyspace: "t", Key: "held", Version: v, Incarnation: incarnation, NodeClock: clock},
		}
	}
	c.r = c.suite.Reopen(c.t, c.r)
	for _, call := range mutations() {
		c.rejected(c.do(call))
	}
	c.holds("t", "k", coord.Version{})
	c.holds("t", "held", v)
	if again, _ := c.heard(); again == incarnation {
		c.t.Fatalf("after reopening the node has incarnation %d as before", again)
	}
	incarnation, clock = c.heard()
	for _, call := range mutations() {
		c.do(call)
		if call.Err != nil {
			c.t.Errorf("%s of this incarnation: %v", call.Kind, call.Err)
		}
	}
	c.holds("t", "k", v)
	c.holds("t", "held", coord.Version{})
}

func clockGoesOn(c *replicaCase) {
	c.open()
	incarnation, first := c.heard()
	for deadline := time.Now().Add(responseTimeout); ; {
		c.head("t", "k")
		again, clock := c.heard()
		if again != incarnation || clock < first {
			c.t.Fatalf("heard incarnation %d and clock %v after %d and %v", again, clock, incarnation, first)
		}
		if clock > first {
			break
		}
		if time.Now().After(deadline) {
			c.t.Fatalf("the clock stands at %v", clock)
		}
	}
}

func epochOfScans(c *replicaCase) {
	c.open()
	c.fill("t", "key", 10)
	scan := func(epoch uint64) error {
		_, err := askWith(c, coord.Header{Epoch: epoch}, coord.ScanRequest{Span: ring.Everything(), Limit: 100})
		return err
	}
	list := func(epoch uint64) error {
		_, err := askWith(c, coord.Header{Epoch: epoch}, coord.ListRequest{Keyspace: "t", ForClient: true, Limit: 100})
		return err
	}
	garbage := func(epoch uint64) error {
		_, err := askWith(c, coord.Header{Epoch: epoch}, coord.GarbageRequest{DeadFor: time.Hour, Limit: 100})
		return err
	}
	journal := func(epoch uint64) error {
		_, err := askWith(c, coord.Header{Epoch: epoch}, coord.JournalRequest{Keyspace: "t", Limit: 100})
		return err
	}
	incarnation := func(epoch uint64) error {
		_, err := askWith(c, coord.Header{Epoch: epoch}, coord.IncarnationRequest{})
		return err
	}
	sum := func(epoch uint64) error {
		_, err := askWith(c, coord.Header{Epoch: epoch}, coord.ChecksumRequest{
			Spans: []ring.Span{ring.Everything()},
		})
		return err
	}
	lowWater := func(epoch uint64) error {
		_, err := askWith(c, coord.Header{Epoch: epoch}, coord.LowWaterMarksRequest{})
		return err
	}
	raise := func(epoch uint64) error {
		raise := coord.LowWaterMarksRequest{Raise: []coord.LowWaterMark{{Range: 1, Timestamp: int64(epoch) + 1}}}
		_, err := askWith(c, coord.Header{Epoch: epoch}, raise)
		return err
	}
	at := uint64(1)
	for name, ask := range map[string]func(uint64) error{
		"scan": scan, "list": list, "garbage": garbage, "journal": journal, "incarnation": incarnation,
		"checksums": sum, "low-water marks": lowWater, "raised low-water marks": raise,
	} {
		at += 2
		if err := ask(at); err != nil {
			c.t.Fatalf("%s at a higher epoch: %v", name, err)
		}
		if d := c.describe(); d.Epoch != at {
			c.t.Errorf("after %s at epoch %d the replica knows %d", name, at, d.Epoch)
		}
		for _, call := range callsAt(at - 1) {
			c.wantStale(c.do(call).Err, at)
		}
		c.wantStale(ask(at-1), at)
		for _, epoch := range []uint64{0, at} {
			if err := ask(epoch); err != nil {
				c.t.Errorf("%s at epoch %d of %d: %v", name, epoch, at, err)
			}
		}
	}
}
