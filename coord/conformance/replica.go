package conformance

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// ReplicaSuite describes how to open replicas of one kind.
type ReplicaSuite struct {
	// Open returns an empty replica that uses this machine's wall clock, and
	// closes it at the end of the test.
	Open func(t *testing.T) coord.Replica
	// OpenNarrow returns a replica that accepts only a few waiting calls.
	OpenNarrow func(t *testing.T) coord.Replica
	// Reopen closes a replica of Open and returns one with the same data. The
	// new one is closed at the end of the test.
	Reopen func(t *testing.T, r coord.Replica) coord.Replica
	// Around, unless nil, runs each case, for example in virtual time.
	Around func(t *testing.T, test func(*testing.T))
	// MaxClockOffset is the replica's setting. The default is
	// coord.DefaultMaxClockOffset.
	MaxClockOffset time.Duration
}

// responseTimeout is how long to wait for a call that should get a response.
const responseTimeout = 30 * time.Second

// Replica checks everything that coord.Replica promises.
func Replica(t *testing.T, suite ReplicaSuite) {
	if suite.MaxClockOffset == 0 {
		suite.MaxClockOffset = coord.DefaultMaxClockOffset
	}
	for _, c := range []struct {
		name string
		run  func(*replicaCase)
	}{
		{"an absent key has the zero head and no value", absentKey},
		{"what was applied is read back, with and without its value", applyReadHead},
		{"the greater version stays, whichever comes first", keepGreater},
		{"equal timestamps are ordered by writer", orderByWriter},
		{"an equal version again changes nothing", equalRepeat},
		{"a tombstone replaces a value and is replaced by one", tombstone},
		{"an empty value differs from an absent key", emptyValue},
		{"small and large values replace each other", sizesInTurn},
		{"binary values and keys come back as they are", binaryContent},
		{"a value of 10 MiB under the longest key", greatValue},
		{"a read omits a value above its limit", longValueOmitted},
		{"the type is part of the version", typeKept},
		{"a full clock comes back as it is", fullClock},
		{"the response belongs to its receiver", responseIsOwned},
		{"what a call was given remains its caller's", givenIsKept},
		{"keys, tenants and prefixes of each other are apart", keysApart},
		{"of many concurrent applies to a key the highest stays", concurrentApplies},
		{"heads and reads never fall while a key is written", readsNeverFall},
		{"a new write far ahead of the clock is rejected", farAheadRejected},
		{"a repair far ahead of the clock is accepted", farAheadRepair},
		{"a new write just above what is held is accepted", justAboveAccepted},
		{"a version that cannot be stored is rejected", malformedRejected},
		{"a scan returns a tenant's keys in order", scanOrder},
		{"a scan keeps to its tenant and prefix", scanTenantAndPrefix},
		{"a scan in pages returns what one page does", scanPages},
		{"a scan counts the names of its tenant that it visits", scanCountsVisits},
		{"a scan stops when its context ends", scanCancelled},
		{"a scan includes short values on request", scanValues},
		{"an export since a moment finds what was stored after it", scanSince},
		{"the incarnation is that of the pages, until a restart", scanIncarnation},
		{"the journal names a changed key, and a scan finds it by its token", scanJournal},
		{"a call whose deadline has passed gets no response", deadlinePassed},
		{"what does not fit in the queue is rejected and has no effect", fullQueue},
		{"describe says who the node is", describe},
		{"after reopening everything is there", reopenKeeps},
		{"sizes of keyspaces", sizes},
	} {
		t.Run(c.name, func(t *testing.T) { suite.run(t, c.run) })
	}
	others := slices.Concat(
		topologyCases, promiseCases, multiKeyCases, gatheredCases, changesCases, snapshotCases, nameCases)
	for _, c := range others {
		t.Run(c.name, func(t *testing.T) { suite.run(t, c.run) })
	}
}

func (s ReplicaSuite) run(t *testing.T, check func(*replicaCase)) {
	test := func(t *testing.T) { check(&replicaCase{t: t, suite: s}) }
	if s.Around == nil {
		test(t)
		return
	}
	s.Around(t, test)
}

// replicaCase is one case of the suite.
type replicaCase struct {
	t     *testing.T
	suite ReplicaSuite
	r     coord.Replica
}

func (c *replicaCase) open() {
	c.t.Helper()
	c.r = c.suite.Open(c.t)
}

// ask sends the case's replica a request that is valid at any epoch and on any disk.
func ask[Response any](c *replicaCase, req coord.Request[Response]) (Response, error) {
	return askWith(c, coord.Header{}, req)
}

func askWith[Response any](c *replicaCase, h coord.Header, req coord.Request[Response]) (Response, error) {
	return coord.Ask(c.t.Context(), c.r, h, req)
}

// responses collects finished calls.
type responses chan *coord.Call

func (a responses) Done(c *coord.Call) { a <- c }

func (c *replicaCase) do(call *coord.Call) *coord.Call {
	c.t.Helper()
	done := make(responses, 1)
	call.Caller = done
	if call.Deadline.IsZero() {
		call.Deadline = time.Now().Add(responseTimeout)
	}
	call.Token = plainToken(call.Keyspace, call.Key)
	c.r.Do(call)
	select {
	case <-done:
	case <-time.After(2 * responseTimeout):
		c.t.Fatalf("%s of key %q: no response", call.Kind, call.Key)
	}
	return call
}

func (c *replicaCase) apply(tenant, key string, v coord.Version) coord.Head {
	c.t.Helper()
	call := c.do(&coord.Call{Kind: coord.CallApply, Intent: coord.IntentWrite, Keyspace: tenant, Key: key, Version: v})
	if call.Err != nil {
		c.t.Fatalf("apply %s to key %.40q: %v", &v.Head, key, call.Err)
	}
	if call.Held.Value != nil {
		c.t.Errorf("the response to an apply holds a value")
	}
	return call.Held.Head
}

func (c *replicaCase) head(tenant, key string) coord.Head {
	c.t.Helper()
	call := c.do(&coord.Call{Kind: coord.CallHead, Keyspace: tenant, Key: key})
	if call.Err != nil {
		c.t.Fatalf("head of key %.40q: %v", key, call.Err)
	}
	if call.Held.Value != nil {
		c.t.Errorf("the response to a head holds a value")
	}
	return call.Held.Head
}

func (c *replicaCase) read(tenant, key string) coord.Version {
	c.t.Helper()
	call := c.do(&coord.Call{Kind: coord.CallRead, Keyspace: tenant, Key: key})
	if call.Err != nil {
		c.t.Fatalf("read of key %.40q: %v", key, call.Err)
	}
	return call.Held
}

// holds checks what the replica holds, with a head call and a read call.
func (c *replicaCase) holds(tenant, key string, want coord.Version) {
	c.t.Helper()
	if got := c.head(tenant, key); !sameHead(got, want.Head) {
		c.t.Errorf("head of key %.40q: got %s, want %s", key, &got, &want.Head)
	}
	got := c.read(tenant, key)
	if !sameHead(got.Head, want.Head) {
		c.t.Errorf("read of key %.40q: got %s, want %s", key, &got.Head, &want.Head)
	}
	if !bytes.Equal(got.Value, want.Value) {
		c.t.Errorf("read of key %.40q: got %d bytes %.40q, want %d bytes %.40q",
			key, len(got.Value), got.Value, len(want.Value), want.Value)
	}
}

func sameHead(a, b coord.Head) bool {
	return a.Compare(&b) == 0 && a.Tombstone == b.Tombstone && a.Type == b.Type && a.Stripped == b.Stripped &&
		a.Expires == b.Expires && slices.Equal(a.Clock, b.Clock)
}

// now returns a timestamp. Within a test, no two calls return the same.
func now() int64 { return time.Now().UnixNano() }

func version(timestamp int64, writer string, value string) coord.Version {
	return coord.Version{Head: coord.Head{
		Timestamp: timestamp,
		Writer:    coord.Writer{ID: writer, Incarnation: 1},
		Clock:     coord.Clock(nil).With(writer, 1, timestamp),
	}, Value: []byte(value)}
}

func deletion(timestamp int64, writer string) coord.Version {
	v := version(timestamp, writer, "")
	v.Tombstone = true
	v.Value = nil
	return v
}

func (c *replicaCase) wantHeld(got coord.Head, want coord.Version) {
	c.t.Helper()
	if !sameHead(got, want.Head) {
		c.t.Errorf("the apply returned %s, want %s", &got, &want.Head)
	}
}

func (c *replicaCase) rejected(call *coord.Call) {
	c.t.Helper()
	if !errors.Is(call.Err, coord.ErrReplicaRejected) {
		c.t.Errorf("got error %v, want one that wraps ErrReplicaRejected", call.Err)
	}
}

func farAheadRejected(c *replicaCase) {
	c.open()
	far := version(now()+int64(c.suite.MaxClockOffset+time.Hour), "c1", "far")
	c.rejected(c.do(&coord.Call{
		Kind: coord.CallApply, Intent: coord.IntentWrite, Keyspace: "t", Key: "k", Version: far,
	}))
	c.holds("t", "k", coord.Version{})
	near := version(now()+int64(c.suite.MaxClockOffset/2), "c1", "near")
	c.wantHeld(c.apply("t", "k", near), near)
}

func (c *replicaCase) repair(key string, v coord.Version) {
	c.t.Helper()
	call := c.do(&coord.Call{Kind: coord.CallApply, Intent: coord.IntentRepair, Keyspace: "t", Key: key, Version: v})
	if call.Err != nil {
		c.t.Fatalf("repair: %v", call.Err)
	}
	c.wantHeld(call.Held.Head, v)
}

func farAheadRepair(c *replicaCase) {
	c.open()
	far := version(now()+int64(c.suite.MaxClockOffset+time.Hour), "c1", "far")
	c.repair("k", far)
	c.holds("t", "k", far)
}

func justAboveAccepted(c *replicaCase) {
	c.open()
	far := now() + int64(c.suite.MaxClockOffset+time.Hour)
	c.repair("k", version(far, "c1", "far"))
	above := version(far+1, "c2", "just above")
	c.wantHeld(c.apply("t", "k", above), above)
	c.holds("t", "k", above)
	tooFar := version(far+int64(time.Minute), "c2", "far above")
	c.rejected(c.do(&coord.Call{
		Kind: coord.CallApply, Intent: coord.IntentWrite, Keyspace: "t", Key: "k", Version: tooFar,
	}))
	c.holds("t", "k", above)
}

func malformedRejected(c *replicaCase) {
	c.open()
	held := version(now(), "c1", "held")
	c.apply("t", "k", held)
	for name, spoil := range map[string]func(*coord.Version){
		"no timestamp": func(v *coord.Version) { v.Timestamp = 0 },
		"unknown type": func(v *coord.Version) { v.Type = coord.TypeList + 1 },
		"typed tombstone": func(v *coord.Version) {
			v.Type = coord.TypeSet
			v.Tombstone = true
			v.Value = nil
		},
		"no writer": func(v *coord.Version) { v.Writer.ID = "" },
		"unsorted clock": func(v *coord.Version) {
			v.Clock = coord.Clock{{ID: "b", Counter: 1, Updated: 1}, {ID: "a", Counter: 1, Updated: 1}}
		},
	} {
		v := version(now(), "c1", name)
		spoil(&v)
		c.rejected(c.do(&coord.Call{
			Kind: coord.CallApply, Intent: coord.IntentRepair, Keyspace: "t", Key: "k", Version: v,
		}))
		c.holds("t", "k", held)
	}
}

func deadlinePassed(c *replicaCase) {
	c.open()
	past := time.Now().Add(-time.Second)
	for _, kind := range []coord.CallKind{coord.CallRead, coord.CallApply} {
		call := c.do(&coord.Call{
			Kind: kind, Intent: coord.IntentWrite, Keyspace: "t", Key: "k",
			Version: version(now(), "c1", "late"), Deadline: past,
		})
		if call.Err == nil {
			c.t.Errorf("%s: responded after its deadline", kind)
		} else if !errors.Is(call.Err, coord.ErrReplicaRejected) && !errors.Is(call.Err, coord.ErrReplicaUnavailable) {
			c.t.Errorf("%s: got error %v, want ErrReplicaRejected or ErrReplicaUnavailable", kind, call.Err)
		}
		if errors.Is(call.Err, coord.ErrReplicaRejected) {
			c.holds("t", "k", coord.Version{})
		}
	}
}

func fullQueue(c *replicaCase) {
	if c.suite.OpenNarrow == nil {
		c.t.Fatal("the suite needs OpenNarrow")
	}
	c.r = c.suite.OpenNarrow(c.t)
	const calls = 5000
	done := make(responses, 2*calls)
	at := now()
	for i := range calls {
		key := fmt.Sprint("k", i)
		token := plainToken("t", key)
		deadline := time.Now().Add(responseTimeout)
		c.r.Do(&coord.Call{
			Kind: coord.CallApply, Intent: coord.IntentWrite, Keyspace: "t", Key: key, Token: token,
			Deadline: deadline, Version: version(at, "c1", key), Caller: done,
		})
		c.r.Do(&coord.Call{
			Kind: coord.CallRead, Keyspace: "t", Key: key, Token: token, Deadline: deadline, Caller: done,
		})
	}
	rejected := map[coord.CallKind][]string{}
	responded := map[coord.CallKind]int{}
	for range 2 * calls {
		switch call := <-done; {
		case call.Err == nil:
			responded[call.Kind]++
		case errors.Is(call.Err, coord.ErrReplicaRejected):
			rejected[call.Kind] = append(rejected[call.Kind], call.Key)
		default:
			c.t.Fatalf("%s: got error %v, want ErrReplicaRejected", call.Kind, call.Err)
		}
	}
	if responded[coord.CallApply] == 0 || responded[coord.CallRead] == 0 || len(rejected[coord.CallApply]) == 0 {
		c.t.Fatalf("responded %v; rejected %d applies and %d reads; want some of each",
			responded, len(rejected[coord.CallApply]), len(rejected[coord.CallRead]))
	}
	for _, key := range rejected[coord.CallApply] {
		if held := c.head("t", key); held.Exists() {
			c.t.Fatalf("the apply to %s was rejected and yet took effect: %s", key, &held)
		}
	}
}

func describe(c *replicaCase) {
	c.open()
	before, err := coord.Describe(context.Background(), c.r)
	if err != nil {
		c.t.Fatal(err)
	}
	if before.ID == "" || before.UUID == "" || before.DiskUsedFraction < 0 || before.DiskUsedFraction > 1 {
		c.t.Errorf("got %+v", before)
	}
	if err := c.r.Unavailable(); err != nil {
		c.t.Errorf("unavailable: %v", err)
	}
	c.fill("t", "key", 30)
	after, err := coord.Describe(context.Background(), c.r)
	if err != nil {
		c.t.Fatal(err)
	}
	if after.ID != before.ID || after.UUID != before.UUID || after.Keys < 15 || after.Keys > 60 {
		c.t.Errorf("with 30 keys: got %+v, before %+v", after, before)
	}
}

// sizes checks that a keyspace has the size of its live keys, whatever happened before.
func sizes(c *replicaCase) {
	if c.suite.Reopen == nil {
		c.t.Fatal("the suite needs Reopen")
	}
	c.open()
	at := now()
	for i, value := range []string{"first", "a longer value", "v"} {
		c.apply("t", "rewritten", version(at+int64(i), "c1", value))
	}
	c.apply("t", "deleted", version(at, "c1", "v"))
	c.apply("t", "deleted", deletion(at+1, "c1"))
	large := version(at, "c1", "")
	large.Value = noise(1 << 20)
	c.apply("other", "large", large)
	want := []coord.Usage{
		{Live: int64(len("rewritten" + "v")), Tombstones: int64(coord.HeadBytes + len("deleted"))},
		{},
		{Live: int64(len("large")) + 1<<20},
	}
	for _, when := range []string{"after writes", "after a restart"} {
		for {
			got, err := ask(c, coord.SizesRequest{Keyspaces: []string{"t", "none", "other"}})
			if errors.Is(err, coord.ErrReplicaUnavailable) && c.t.Context().Err() == nil { // it still counts
				time.Sleep(5 * time.Millisecond)
				continue
			}
			if err != nil || !slices.Equal(got, want) {
				c.t.Errorf("sizes %s: %d, %v; want %d", when, got, err, want)
			}
			break
		}
		c.r = c.suite.Reopen(c.t, c.r)
	}
}

func reopenKeeps(c *replicaCase) {
	if c.suite.Reopen == nil {
		c.t.Fatal("the suite needs Reopen")
	}
	c.open()
	before, err := coord.Describe(context.Background(), c.r)
	if err != nil {
		c.t.Fatal(err)
	}
	want := c.fill("t", "key", 100)
	small := version(now(), "c1", "small")
	large := version(now(), "c1", "")
	gone := deletion(now(), "c1")
	large.Value = noise(1 << 20)
	c.apply("t", "small", small)
	c.apply("t", "large", large)
	c.apply("other", "gone", gone)
	for range 2 {
		c.r = c.suite.Reopen(c.t, c.r)
		c.holds("t", "small", small)
		c.holds("t", "large", large)
		c.holds("other", "gone", gone)
		c.wantPositions(c.scan("t", "key", 1000), want)
		c.wantHeld(c.apply("t", "small", version(small.Timestamp-1, "c1", "older")), small)
	}
	after, err := coord.Describe(context.Background(), c.r)
	if err != nil {
		c.t.Fatal(err)
	}
	if after.UUID != before.UUID || after.ID != before.ID {
		c.t.Errorf("after reopening: got %+v, want the identity of %+v", after, before)
	}
	if after.Keys < 50 || after.Keys > 200 {
		c.t.Errorf("after reopening with 103 keys: %d are estimated", after.Keys)
	}
}

// plainToken returns the token of a key whose tenant has no partitions.
func plainToken(tenant, key string) ring.Token { return ring.Partitioner{Tenant: tenant}.Token(key) }
