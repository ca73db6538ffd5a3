package conformance

import (
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// gatheredCases are about the calls that plain writes share.
var gatheredCases = []struct {
	name string
	run  func(*replicaCase)
}{
	{"gathered keys are stored and reported, in any order and twice", gatheredKeys},
	{"a gathered call declines the keys that need more, and serves the others", gatheredDeclines},
	{"a gathered call has a limited number of keys", gatheredLimits},
}

// gathered makes a gathered call on some keys, with a version for each or for none.
func (c *replicaCase) gathered(kind coord.CallKind, keys []string, versions ...coord.Version) *coord.Call {
	c.t.Helper()
	round := &coord.Round{Keys: make([]coord.RoundKey, len(keys))}
	for i, key := range keys {
		round.Keys[i] = coord.RoundKey{Token: plainToken("t", key), Key: key}
	}
	for i, v := range versions {
		round.Keys[i].Version = v
	}
	return c.do(&coord.Call{Kind: kind, Intent: coord.IntentWrite, Keyspace: "t", Key: "a", Round: round})
}

func (c *replicaCase) wantDeclined(call *coord.Call, want ...int) {
	c.t.Helper()
	if call.Err != nil || !slices.Equal(call.Declined, want) {
		c.t.Fatalf("%s: got the declined keys %v and the error %v, want %v", call.Kind, call.Declined, call.Err, want)
	}
}

func gatheredKeys(c *replicaCase) {
	c.open()
	b := version(now(), "w", "b")
	a := deletion(now(), "w")
	replaced := version(b.Timestamp-1, "w", "replaced")
	c.wantDeclined(c.gathered(coord.CallApplyKeys, []string{"b", "a", "b"}, replaced, a, b))
	c.holds("t", "a", a)
	c.holds("t", "b", b)

	heads := c.gathered(coord.CallHeadKeys, []string{"b", "absent", "a", "b"})
	c.wantDeclined(heads)
	for i, want := range []coord.Version{b, {}, a, b} {
		c.wantHeld(heads.Reports[i].Held.Head, want)
	}
}

func gatheredDeclines(c *replicaCase) {
	c.open()
	ballot := now()
	old := version(ballot-2, "w", "old")
	higher := version(ballot-1, "concurrent", "higher")
	c.apply("t", "higher", higher)
	c.promised("promised", ballot, "p")
	claim := coord.Priority{Since: coord.NewSince(time.Now()), Exclusive: true}
	c.do(&coord.Call{Kind: coord.CallHead, Keyspace: "t", Key: "claimed", Priority: claim, Hold: time.Second})

	heads := c.gathered(coord.CallHeadKeys, []string{"higher", "claimed", "promised"})
	c.wantDeclined(heads, 1)
	if got := heads.Reports[2].LowWaterMark; got < ballot {
		c.t.Errorf("got the low-water mark %d, want at least the promise %d", got, ballot)
	}

	c.wantDeclined(c.gathered(coord.CallApplyKeys, []string{"higher", "a", "promised"}, old, old, old), 0, 2)
	c.holds("t", "higher", higher)
	c.holds("t", "a", old)
	c.rejected(c.gathered(coord.CallApplyKeys, []string{"promised", "promised"}, old, old))
	c.holds("t", "promised", coord.Version{})
}

func gatheredLimits(c *replicaCase) {
	c.open()
	c.rejected(c.gathered(coord.CallHeadKeys, nil))
	c.rejected(c.gathered(coord.CallHeadKeys, slices.Repeat([]string{"a"}, coord.MaxGatheredWrites+1)))
	c.wantDeclined(c.gathered(coord.CallHeadKeys, slices.Repeat([]string{"a"}, coord.MaxGatheredWrites)))
}
