package conformance

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// promiseCases are about conditional versions and the ballots that a replica promises.
var promiseCases = []struct {
	name string
	run  func(*replicaCase)
}{
	{"a prepare returns what is held, with a short value", prepareReturns},
	{"a prepare sees applies that are not durable yet", prepareSeesApplies},
	{"a lower ballot is rejected", lowerBallotRejected},
	{"plain writes below a promise are rejected, repairs are not", plainBelowPromise},
	{"a replica with a conditional version rejects what is below it", belowConditional},
	{"a new version of a key must be above its promise", lowWaterIncludesPromise},
	{"other ballots wait until the holder releases its own", busyUntilReleased},
	{"a proposal that a plain write has overtaken ends the wait, too", overtakenProposal},
	{"a ballot is undecided until it is stored or released", undecidedBallots},
	{"promises survive reopening", promisesSurvive},
	{"a repair does not lower a promise from before a reopening", repairKeepsPromise},
	{"a promise far ahead survives reopening, and leaves other ranges alone", promiseFarAhead},
	{"a promise far ahead leaves the other keys of its range alone", promiseFarAheadIsForOneKey},
	{"a lower low-water mark does not replace a promise far ahead", promiseFarAheadOutlastsLowerMark},
	{"a plain write that expires before its timestamp promises nothing", expiresBeforeTimestamp},
	{"promises move with the data, as low-water marks", promisesMove},
	{"a conditional version comes back with its history", historyKept},
	{"a lock comes back with its version", lockKept},
	{"the oldest claim is reported", oldestClaim},
	{"a claim ends when the next lock replaces its lock", claimEnds},
}

func (c *replicaCase) prepare(key string, timestamp int64, writer string, hold time.Duration) *coord.Call {
	c.t.Helper()
	return c.do(&coord.Call{
		Kind: coord.CallPrepare, Keyspace: "t", Key: key, Version: version(timestamp, writer, ""), Hold: hold,
	})
}

func (c *replicaCase) promised(key string, timestamp int64, writer string) coord.Version {
	c.t.Helper()
	call := c.prepare(key, timestamp, writer, 0)
	if call.Err != nil {
		c.t.Fatalf("prepare %d: %v", timestamp, call.Err)
	}
	return call.Held
}

func (c *replicaCase) preempted(call *coord.Call) *coord.PreemptedError {
	c.t.Helper()
	rejection := (*coord.PreemptedError)(nil)
	if !errors.As(call.Err, &rejection) || !errors.Is(call.Err, coord.ErrReplicaRejected) {
		c.t.Fatalf("%s of %s: error %v, want a preempted one", call.Kind, &call.Version.Head, call.Err)
	}
	return rejection
}

func (c *replicaCase) send(intent coord.Intent, key string, v coord.Version) *coord.Call {
	c.t.Helper()
	return c.do(&coord.Call{Kind: coord.CallApply, Intent: intent, Keyspace: "t", Key: key, Version: v})
}

// changed returns a conditional version that replaces v.
func changed(v coord.Version, timestamp int64, writer, value string) coord.Version {
	next := version(timestamp, writer, value)
	next.History = v.Changed(next.Ballot(), 0)
	return next
}

func prepareReturns(c *replicaCase) {
	c.open()
	if held := c.promised("absent", now(), "c1"); held.Exists() {
		c.t.Errorf("an absent key is %s", &held.Head)
	}
	at := now()
	for _, cached := range []bool{true, false} {
		at += int64(5 * time.Second) // above what the node has promised for all keys before it was reopened
		for _, size := range []int{0, 5, coord.ShortValueBytes, coord.ShortValueBytes + 1, 100 << 10} {
			key := fmt.Sprintf("%d-%t", size, cached)
			v := version(at, "c1", strings.Repeat("x", size))
			c.apply("t", key, v)
			if !cached {
				c.r = c.suite.Reopen(c.t, c.r)
				at += int64(5 * time.Second)
			}
			call := c.prepare(key, at+1, "c2", 0)
			if call.Err != nil {
				c.t.Fatal(call.Err)
			}
			short := size <= coord.ShortValueBytes
			if !sameHead(call.Held.Head, v.Head) || call.Valued != short ||
				(call.Valued && string(call.Held.Value) != string(v.Value)) {
				c.t.Errorf("%d bytes: got %s, %d bytes, valued %t",
					size, &call.Held.Head, len(call.Held.Value), call.Valued)
			}
		}
	}
}

func prepareSeesApplies(c *replicaCase) {
	c.open()
	for range 200 {
		v := version(now(), "c1", "value")
		applied := make(responses, 1)
		prepared := make(responses, 1)
		deadline := time.Now().Add(responseTimeout)
		c.r.Do(&coord.Call{
			Kind: coord.CallApply, Intent: coord.IntentWrite, Keyspace: "t", Key: "k", Version: v, Deadline: deadline,
			Caller: applied,
		})
		c.r.Do(&coord.Call{
			Kind: coord.CallPrepare, Keyspace: "t", Key: "k", Version: version(now(), "c2", ""), Deadline: deadline,
			Caller: prepared,
		})
		first, second := <-applied, <-prepared
		if first.Err != nil || second.Err != nil {
			c.t.Fatal(first.Err, second.Err)
		}
		if !sameHead(second.Held.Head, v.Head) {
			c.t.Fatalf("the prepare returned %s after %s was applied", &second.Held.Head, &v.Head)
		}
	}
}

func lowerBallotRejected(c *replicaCase) {
	c.open()
	at := now()
	c.promised("k", at, "c2")
	for _, lower := range []*coord.Call{c.prepare("k", at-1, "c3", 0), c.prepare("k", at, "c1", 0)} {
		if rejection := c.preempted(lower); rejection.Above != at || rejection.Busy {
			c.t.Errorf("%+v, want above %d", rejection, at)
		}
	}
	c.promised("k", at, "c2")
	c.promised("k", at, "c3")
	c.apply("t", "held", version(at, "c2", "value"))
	c.preempted(c.prepare("held", at, "c2", 0))
	c.preempted(c.prepare("held", at-1, "c3", 0))
	c.promised("held", at, "c3")
}

func plainBelowPromise(c *replicaCase) {
	c.open()
	at := now()
	c.promised("k", at, "c2")
	lower := version(at-1, "c1", "plain")
	c.preempted(c.send(coord.IntentWrite, "k", lower))
	c.preempted(c.send(coord.IntentPropose, "k", lower))
	c.holds("t", "k", coord.Version{})
	if call := c.send(coord.IntentRepair, "k", lower); call.Err != nil {
		c.t.Errorf("repair: %v", call.Err)
	}
	c.holds("t", "k", lower)
	c.apply("t", "k", version(at+1, "c1", "plain"))
}

func belowConditional(c *replicaCase) {
	c.open()
	at := now()
	first := version(at, "c1", "first")
	c.apply("t", "k", first)
	next := changed(first, at+10, "c2", "next")
	if call := c.send(coord.IntentPropose, "k", next); call.Err != nil {
		c.t.Fatal(call.Err)
	}
	c.preempted(c.send(coord.IntentPropose, "k", changed(first, at+5, "c1", "other")))
	c.preempted(c.send(coord.IntentWrite, "k", version(at+5, "c1", "other")))
	// The same version again is acknowledged, and a repair with an older one changes nothing.
	for _, call := range []*coord.Call{c.send(coord.IntentPropose, "k", next), c.send(coord.IntentRepair, "k", first)} {
		if call.Err != nil || !sameHead(call.Held.Head, next.Head) {
			c.t.Errorf("got %s, error %v", &call.Held.Head, call.Err)
		}
	}
	// A later plain write does not end the promise.
	last := version(at+20, "c1", "last")
	c.apply("t", "k", last)
	c.preempted(c.send(coord.IntentPropose, "k", changed(first, at+5, "c1", "other")))
	c.holds("t", "k", last)
}

func lowWaterIncludesPromise(c *replicaCase) {
	c.open()
	at := now()
	c.apply("t", "k", version(at-10, "c1", "value"))
	c.promised("k", at, "c2")
	for _, kind := range []coord.CallKind{coord.CallHead, coord.CallRead} {
		if call := c.do(&coord.Call{Kind: kind, Keyspace: "t", Key: "k"}); call.Err != nil || call.LowWaterMark < at {
			c.t.Errorf("%s: low-water mark %d, error %v, want at least %d", kind, call.LowWaterMark, call.Err, at)
		}
	}
}

func busyUntilReleased(c *replicaCase) {
	c.open()
	at := now()
	if call := c.prepare("k", at, "c1", time.Hour); call.Err != nil {
		c.t.Fatal(call.Err)
	}
	for _, writer := range []string{"c2", "c1"} { // a coordinator has several operations on a key
		if rejection := c.preempted(c.prepare("k", at+1, writer, 0)); !rejection.Busy {
			c.t.Errorf("%s: %+v, want busy", writer, rejection)
		}
	}
	c.apply("t", "k", version(at+1, "c2", "plain")) // plain writes are not held up
	c.do(&coord.Call{Kind: coord.CallRelease, Keyspace: "t", Key: "k", Version: version(at, "c1", "")})
	c.promised("k", at+2, "c2")

	if call := c.prepare("k", at+3, "c1", time.Hour); call.Err != nil {
		c.t.Fatal(call.Err)
	}
	if call := c.send(coord.IntentPropose, "k", changed(version(at+1, "c2", ""), at+3, "c1", "next")); call.Err != nil {
		c.t.Fatal(call.Err)
	}
	c.promised("k", at+4, "c2") // the proposal has arrived
}

func overtakenProposal(c *replicaCase) {
	c.open()
	at := now()
	if call := c.prepare("k", at, "c1", time.Hour); call.Err != nil {
		c.t.Fatal(call.Err)
	}
	c.apply("t", "k", version(at+1, "c2", "plain"))
	if call := c.send(coord.IntentPropose, "k", changed(coord.Version{}, at, "c1", "late")); call.Err != nil {
		c.t.Fatal(call.Err)
	}
	c.promised("k", at+2, "c2")
}

func promisesSurvive(c *replicaCase) {
	if c.suite.Reopen == nil {
		c.t.Fatal("the suite needs Reopen")
	}
	c.open()
	at := now()
	c.promised("promised", at, "c2")
	first := version(at, "c1", "first")
	c.apply("t", "changed", first)
	c.send(coord.IntentPropose, "changed", changed(first, at+10, "c2", "next"))
	c.apply("t", "changed", version(at+20, "c1", "last"))
	c.r = c.suite.Reopen(c.t, c.r)
	c.preempted(c.prepare("promised", at-1, "c3", 0))
	c.preempted(c.send(coord.IntentWrite, "promised", version(at-1, "c3", "")))
	c.preempted(c.send(coord.IntentPropose, "changed", changed(first, at+5, "c1", "other")))
}

func repairKeepsPromise(c *replicaCase) {
	c.open()
	at := now()
	c.promised("k", at, "c2")
	c.r = c.suite.Reopen(c.t, c.r)
	old := changed(coord.Version{}, at-2, "c1", "committed")
	if call := c.send(coord.IntentRepair, "k", old); call.Err != nil {
		c.t.Fatal(call.Err)
	}
	c.preempted(c.send(coord.IntentPropose, "k", changed(old, at-1, "c3", "late")))
}

// promisedFarAhead gets a promise as a proposer does that must exceed a timestamp from a broken clock.
func (c *replicaCase) promisedFarAhead(key string, timestamp int64) {
	c.t.Helper()
	call := c.do(&coord.Call{
		Kind: coord.CallPrepare, Intent: coord.IntentPropose, Keyspace: "t", Key: key,
		Version: version(timestamp, "c2", ""),
	})
	if call.Err != nil {
		c.t.Fatalf("prepare %d for %s: %v", timestamp, key, call.Err)
	}
}

func promiseFarAhead(c *replicaCase) {
	c.open()
	far := now() + int64(c.suite.MaxClockOffset+time.Hour)
	if call := c.prepare("k", far, "c2", 0); !errors.Is(call.Err, coord.ErrReplicaRejected) {
		c.t.Fatalf("a ballot from a broken clock: %v", call.Err)
	}
	c.promisedFarAhead("k", far)
	c.promisedFarAhead("changed", far)
	call := c.send(coord.IntentPropose, "changed", changed(coord.Version{}, far, "c2", "promised"))
	if call.Err != nil {
		c.t.Fatal(call.Err)
	}
	c.r = c.suite.Reopen(c.t, c.r)
	c.preempted(c.send(coord.IntentPropose, "k", changed(coord.Version{}, far, "c1", "lower")))
	c.promised("other", now(), "c1")
}

func promiseFarAheadIsForOneKey(c *replicaCase) {
	c.open()
	neighbor := "neighbor"
	for i := 0; rangeOfKey(neighbor) != rangeOfKey("k"); i++ {
		neighbor = fmt.Sprint("neighbor", i)
	}
	far := now() + int64(c.suite.MaxClockOffset+time.Hour)
	c.promisedFarAhead("k", far)
	c.wantLowWater("t", "k", far)

	call := c.do(&coord.Call{Kind: coord.CallHead, Keyspace: "t", Key: neighbor})
	if call.Err != nil || call.LowWaterMark != 0 || call.Undecided != 0 {
		c.t.Errorf("low-water mark %d, undecided %d, error %v, want none", call.LowWaterMark, call.Undecided, call.Err)
	}
	c.promised(neighbor, now(), "c1")
}

func promiseFarAheadOutlastsLowerMark(c *replicaCase) {
	c.open()
	far := now() + int64(c.suite.MaxClockOffset+time.Hour)
	c.promisedFarAhead("k", far)
	lower := []coord.LowWaterMark{{Range: rangeOfKey("k"), Timestamp: now()}}
	c.lowWaterMarks(lower, coord.LowWaterMark{Range: rangeOfKey("k"), Timestamp: far})

	c.r = c.suite.Reopen(c.t, c.r)
	c.preempted(c.send(coord.IntentPropose, "k", changed(coord.Version{}, far, "c1", "lower")))
}

func expiresBeforeTimestamp(c *replicaCase) {
	c.open()
	v := version(now()+int64(time.Hour), "c1", "value")
	v.Expires = now()
	v.History = v.Repeated()
	for _, v := range []coord.Version{v, version(v.Timestamp-1, "c2", "overtaken")} {
		if call := c.send(coord.IntentPropose, "k", v); call.Err != nil {
			c.t.Fatal(call.Err)
		}
	}
	c.wantLowWater("t", "k", 0)
}

func promisesMove(c *replicaCase) {
	c.open()
	at := now()
	c.promised("k", at, "c2")
	c.adopt(2, "two") // a change of the ring begins
	marks, err := askWith(c, coord.Header{Epoch: 2}, coord.LowWaterMarksRequest{})
	if err != nil || len(marks) == 0 {
		c.t.Fatalf("low-water marks %v, error %v", marks, err)
	}
	for _, f := range marks {
		if f.Timestamp < at {
			c.t.Fatalf("the low-water mark of range %d is %d, and the node has promised %d", f.Range, f.Timestamp, at)
		}
	}
	c.open() // a node that has promised nothing
	if _, err := ask(c, coord.LowWaterMarksRequest{Raise: marks}); err != nil {
		c.t.Fatal(err)
	}
	c.preempted(c.prepare("k", at-1, "c1", 0))
	c.preempted(c.send(coord.IntentWrite, "k", version(at-1, "c1", "plain")))
	c.preempted(c.send(coord.IntentPropose, "k", version(at-1, "c1", "plain")))
}

func historyKept(c *replicaCase) {
	c.open()
	v := version(now(), "c1", "value")
	for i := range coord.MaxUpdates + 2 {
		v = changed(v, now(), "c2", "value")
		if i%2 == 0 {
			v.Expires = time.Now().Add(time.Hour).UnixNano()
		}
	}
	if call := c.send(coord.IntentPropose, "k", v); call.Err != nil {
		c.t.Fatal(call.Err)
	}
	for range 2 {
		got := c.read("t", "k")
		if got.History == nil || got.Change() != v.Change() || got.Fate(&v.Head) != coord.FateApplied ||
			len(got.History.Updates) != coord.MaxUpdates ||
			got.History.Plain != v.History.Plain || got.Expires != v.Expires {
			c.t.Errorf("got %+v, want %+v", got.History, v.History)
		}
		if c.suite.Reopen != nil {
			c.r = c.suite.Reopen(c.t, c.r)
		}
	}
}

func lockKept(c *replicaCase) {
	c.open()
	v := changed(coord.Version{}, now(), "c1", "value")
	v.Lock = &coord.Lock{ID: coord.TransactionID{1, 15: 2}, Record: "c1/7", Since: 3}
	if call := c.send(coord.IntentPropose, "k", v); call.Err != nil {
		c.t.Fatal(call.Err)
	}
	for range 2 {
		if got := c.read("t", "k"); got.Lock == nil || *got.Lock != *v.Lock {
			c.t.Errorf("got the lock %+v, want %+v", got.Lock, v.Lock)
		}
		if c.suite.Reopen != nil {
			c.r = c.suite.Reopen(c.t, c.r)
		}
	}
}

func oldestClaim(c *replicaCase) {
	c.open()
	meet := func(key string, claim coord.Priority) coord.Priority {
		return c.do(&coord.Call{
			Kind: coord.CallHead, Keyspace: "t", Key: key, Priority: claim, Hold: time.Minute,
		}).OldestPriority
	}
	old := coord.Priority{Since: 5, Exclusive: true}
	meet("k", coord.Priority{Since: 7})
	began := time.Now()
	meet("k", old)
	got := [...]coord.Priority{
		meet("k", coord.Priority{Since: 6}), c.prepare("k", now(), "c1", 0).OldestPriority,
		meet("other", coord.Priority{}),
	}
	// A replica may end a claim after a second.
	if got != [...]coord.Priority{old, old, {}} && time.Since(began) < time.Second {
		c.t.Errorf("the claims are %+v", got)
	}
}

func claimEnds(c *replicaCase) {
	c.open()
	first := changed(coord.Version{}, now(), "c1", "value")
	first.Lock = &coord.Lock{ID: coord.TransactionID{1}, Record: "c1/0", Since: 5}
	second := changed(first, first.Timestamp+1, "c1", "value")
	second.Lock = &coord.Lock{ID: coord.TransactionID{2}, Record: "c1/1", Since: 6}
	c.do(&coord.Call{
		Kind: coord.CallHead, Keyspace: "t", Key: "k", Priority: coord.Priority{Since: 5}, Hold: time.Minute,
	})
	c.send(coord.IntentPropose, "k", first)
	c.send(coord.IntentPropose, "k", second)
	if left := c.do(&coord.Call{Kind: coord.CallHead, Keyspace: "t", Key: "k"}).OldestPriority; left.Since != 0 {
		c.t.Errorf("the claim %+v is left", left)
	}
}

func undecidedBallots(c *replicaCase) {
	c.open()
	at := now()
	held := version(at, "c1", "value")
	c.apply("t", "k", held)
	check := func(when string, want int64) {
		c.t.Helper()
		at++
		for _, kind := range []coord.CallKind{coord.CallHead, coord.CallRead, coord.CallPrepare} {
			call := c.do(&coord.Call{
				Kind: kind, Keyspace: "t", Key: "k", Version: version(at, "c2", ""), Repeats: true,
			})
			if call.Err != nil || call.Undecided != want {
				c.t.Errorf("%s %s: undecided up to %d, want %d, error %v", kind, when, call.Undecided, want, call.Err)
			}
		}
		at++
	}
	check("at first", 0)
	c.promised("k", at, "c1")
	c.do(&coord.Call{Kind: coord.CallRelease, Keyspace: "t", Key: "k", Version: version(at, "c1", "")})
	check("after a release", 0)
	c.promised("k", at, "c1")
	check("after a promise", at)
	c.send(coord.IntentPropose, "k", changed(held, at, "c1", "next"))
	check("after a proposal", 0)
}
