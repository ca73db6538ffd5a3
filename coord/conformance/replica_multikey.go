package conformance

import (
	"bytes"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// multiKeyCases are about the promises of multi-key rounds.
var multiKeyCases = []struct {
	name string
	run  func(*replicaCase)
}{
	{"a round reports its keys, and stores its versions as changes", roundCommits},
	{"a round reports the values that it needs, up to its limit", roundReportsValues},
	{"a tenant gets a share of the promised keys", promisesOfOneTenant},
	{"a refused recovery has its keys reserved", refusedRecoveryReserves},
	{"a round reports the long value of its version, between two writes", roundBetweenWrites},
	{"a round needs the current epoch", roundNeedsEpoch},
	{"a malformed round has no effect", malformedRounds},
	{"a transaction gets no promise for a key that others use", roundRefused},
	{"a transaction passes its own claim, and its accept ends that", roundHasItsTurn},
	{"the promise for each key outlasts the release", promiseOutlastsRelease},
	{"an accept stores all versions or none", acceptIsWhole},
	{"an accept without a prepare makes the promise", acceptPromises},
	{"only its own ballot releases a promise, at any epoch", releaseIsExact},
	{"a release does not overtake its accept", releaseFollowsAccept},
	{"a release responds before the promise that it has overtaken", overtakingReleaseRespondsFirst},
	{"a promise keeps out all but committed versions and drops", promiseGuardsKeys},
	{"a writer that was turned away goes before the next transaction", wantedKey},
	{"a promise counts as undecided in reads and listings", promiseIsUndecided},
	{"a promise survives reopening as overdue, a released one does not", promiseSurvives},
	{"a recovery takes over only overdue promises, with all their keys", recoveryTakesOver},
	{"of two recoveries the older goes on", olderRecoveryWins},
	{"a recovery may be larger than any message", largeRecovery},
	{"a round passes the horizon only with a later ballot", roundBehindHorizon},
	{"a migration and a deleted tenant void promises", promisesVoided},
	{"a node with a promise takes no snapshot, and can refuse new ones", promisesBeforeSnapshot},
}

// roundEpoch returns the epoch of the rounds in these cases.
func roundEpoch() uint64 { return coord.NewestClusterVersion.FirstEpoch() + 1 }

// round is a multi-key round in the keyspace "t".
type round struct {
	coord.Round
	ballot   coord.Version
	hold     time.Duration
	priority coord.Priority
}

// transaction returns a round whose promise is not overdue before coord.MaxPromiseHold.
func transaction(timestamp int64, keys ...string) *round {
	r := &round{ballot: version(timestamp, "c1", ""), hold: coord.MaxPromiseHold}
	r.First = timestamp
	for _, key := range keys {
		r.Keys = append(r.Keys, coord.RoundKey{Token: plainToken("t", key), Key: key})
	}
	return r
}

// abandoned returns a round whose promise is overdue at once.
func abandoned(timestamp int64, keys ...string) *round {
	r := transaction(timestamp, keys...)
	r.hold = 0
	return r
}

func recovery(timestamp int64, keys ...string) *round {
	r := transaction(timestamp, keys...)
	r.Recovers = true
	return r
}

// writes gives the round's key number i a value, and returns the version.
func (r *round) writes(i int, value string) coord.Version {
	r.Keys[i].Version = changed(coord.Version{}, r.ballot.Timestamp, r.ballot.Writer.ID, value)
	return r.Keys[i].Version
}

func (r *round) call(kind coord.CallKind) *coord.Call {
	call := &coord.Call{Kind: kind, Keyspace: "t", Epoch: roundEpoch(), Version: r.ballot, Hold: r.hold}
	call.Priority = r.priority
	if len(r.Keys) > 0 {
		call.Key = r.Keys[0].Key
		call.Token = r.Keys[0].Token
	}
	if kind != coord.CallReleaseKeys {
		call.Round = &r.Round
	}
	return call
}

// passes makes calls of a round that must succeed, and returns the last one.
func (c *replicaCase) passes(r *round, kinds ...coord.CallKind) (call *coord.Call) {
	c.t.Helper()
	for _, kind := range kinds {
		call = c.do(r.call(kind))
		c.wantError(kind.String(), call.Err, nil)
	}
	return call
}

// passesInOrder makes calls of a round without waiting in between. They must succeed, and respond in that order.
func (c *replicaCase) passesInOrder(r *round, kinds ...coord.CallKind) {
	c.t.Helper()
	done := make(responses, len(kinds))
	for _, kind := range kinds {
		call := r.call(kind)
		call.Caller = done
		c.r.Do(call)
	}
	for _, want := range kinds {
		if call := <-done; call.Kind != want || call.Err != nil {
			c.t.Fatalf("got the response to %s, error %v, want that to %s", call.Kind, call.Err, want)
		}
	}
}

// refuses checks how the replica rejects a call of a round. Above is not compared.
func (c *replicaCase) refuses(r *round, kind coord.CallKind, want coord.PreemptedError) {
	c.t.Helper()
	got := *c.preempted(c.do(r.call(kind)))
	got.Above = 0
	if got != want {
		c.t.Errorf("%s: got the refusal %#v, want %#v", kind, got, want)
	}
}

// wantPromise checks what a head and a read report of each key.
func (c *replicaCase) wantPromise(want coord.PromiseState, keys ...string) {
	c.t.Helper()
	for _, key := range keys {
		for _, kind := range []coord.CallKind{coord.CallHead, coord.CallRead} {
			if call := c.do(&coord.Call{Kind: kind, Keyspace: "t", Key: key}); call.Err != nil || call.Promise != want {
				c.t.Errorf("%s of key %q: got promise %d, error %v, want %d", kind, key, call.Promise, call.Err, want)
			} else if (call.Promised != 0) != (want != coord.NoPromise) {
				c.t.Errorf("%s of key %q: got promise %d with the timestamp %d", kind, key, want, call.Promised)
			}
		}
	}
}

// wantOpen checks the number of promises, and returns the overdue ones.
func (c *replicaCase) wantOpen(count int) []coord.PromisedKeys {
	c.t.Helper()
	open, err := ask(c, coord.PromisesRequest{})
	if err != nil || open.Count != count {
		c.t.Fatalf("got %d promises, error %v, want %d", open.Count, err, count)
	}
	return open.Overdue
}

func roundCommits(c *replicaCase) {
	c.open()
	at := now()
	held := []coord.Version{
		{},
		version(at, "c1", strings.Repeat("l", coord.MaxRoundValueBytes+1)),
		version(at, "c1", strings.Repeat("s", coord.ShortValueBytes)),
	}
	c.apply("t", "long", held[1])
	c.apply("t", "short", held[2])
	logged := c.end("t")

	r := transaction(at+1, "absent", "long", "short")
	c.wantError("promise a long value", c.do(r.call(coord.CallPrepareKeys)).Err, coord.ErrLargeForRound)
	c.wantOpen(0)

	r.Recovers = true // A recovery gets its promise whatever the sizes are.
	reports := c.passes(r, coord.CallPrepareKeys).Reports
	if len(reports) != len(held) {
		c.t.Fatalf("got %d reports", len(reports))
	}
	for i, got := range reports {
		want := held[i]
		short := len(want.Value) <= coord.ShortValueBytes
		if !short {
			want.Value = nil
		}
		if !sameHead(got.Held.Head, want.Head) || got.Valued != short || !bytes.Equal(got.Held.Value, want.Value) ||
			(want.Exists() && got.Age <= 0) {
			c.t.Errorf("report %d: %s, %d bytes, valued %t, age %v",
				i, &got.Held.Head, len(got.Held.Value), got.Valued, got.Age)
		}
	}

	created := r.writes(0, "created")
	replaced := r.writes(2, "replaced")
	c.passes(r, coord.CallAcceptKeys, coord.CallAcceptKeys)
	c.wantPromise(coord.PromiseOpen, "absent", "long", "short")
	c.passes(r, coord.CallReleaseKeys)
	c.wantPromise(coord.NoPromise, "absent", "long", "short")
	c.holds("t", "absent", created)
	c.holds("t", "long", held[1])
	c.holds("t", "short", replaced)
	c.reported("t", logged, "absent", "short")
}

func roundReportsValues(c *replicaCase) {
	c.open()
	at := now()
	keys := numberedKeys(coord.MaxRoundBytes/coord.MaxRoundValueBytes + 1)
	value := noise(coord.MaxRoundValueBytes)
	for _, key := range keys {
		c.apply("t", key, version(at, "c1", string(value)))
	}

	r := transaction(at+1, keys...)
	c.wantError("promise all values", c.do(r.call(coord.CallPrepareKeys)).Err, coord.ErrLargeForRound)
	c.wantOpen(0)

	r.Keys[0].HeadOnly = true
	for i, got := range c.passes(r, coord.CallPrepareKeys).Reports {
		wanted := i > 0
		if got.Valued != wanted || bytes.Equal(got.Held.Value, value) != wanted || got.Size != len(value) {
			c.t.Errorf("report %d: %d of %d bytes, valued %t", i, len(got.Held.Value), got.Size, got.Valued)
		}
	}
}

func promisesOfOneTenant(c *replicaCase) {
	c.open()
	at := now()
	var rounds []*round
	for keys := range slices.Chunk(numberedKeys(9*2048), 2048) {
		rounds = append(rounds, transaction(at, keys...))
	}
	for _, r := range rounds[:8] {
		c.passes(r, coord.CallPrepareKeys)
	}

	last := rounds[8]
	c.wantError("promise more keys", c.do(last.call(coord.CallPrepareKeys)).Err, coord.ErrReplicaRejected)
	foreign := last.call(coord.CallPrepareKeys)
	foreign.Keyspace = "u"
	c.wantError("promise the keys of another tenant", c.do(foreign).Err, nil)
	c.passes(recovery(at, "a"), coord.CallPrepareKeys, coord.CallReleaseKeys)

	c.passes(rounds[0], coord.CallReleaseKeys)
	c.passes(last, coord.CallPrepareKeys)
}

func refusedRecoveryReserves(c *replicaCase) {
	c.open()
	// A reservation lasts only for a moment, which a slow machine may miss. So one of several attempts must show it.
	for _, name := range numberedKeys(20) {
		at := now()
		keys := []string{name + "a", name + "b", name + "c"}
		c.wantError("hold a key", c.prepare(keys[0], at+1, "c2", time.Minute).Err, nil)
		c.promised(keys[1], at+5, "c2")
		refusal := c.preempted(c.do(recovery(at+2, keys...).call(coord.CallPrepareKeys)))
		if refusal.Above != at+5 || refusal.Busy {
			c.t.Fatalf("got the refusal %#v, want the highest timestamp %d, and no wait", refusal, at+5)
		}
		if c.prepare(keys[2], at+9, "c2", 0).Err == nil {
			continue
		}

		c.passes(recovery(at+6, keys...), coord.CallPrepareKeys, coord.CallReleaseKeys)
		c.promised(keys[2], at+9, "c2")
		return
	}
	c.t.Error("a writer has always passed the reservation")
}

// The calls may share a commit, or overtake each other. All values have one size, so only their bytes differ.
func roundBetweenWrites(c *replicaCase) {
	c.open()
	valueAt := func(timestamp int64) string { return fmt.Sprintf("%*d", 2*coord.ShortValueBytes, timestamp) }
	for i, key := range numberedKeys(12) {
		at := now()
		c.apply("t", key, version(at, "c1", valueAt(at)))
		prepare := transaction(at+3, key).call(coord.CallPrepareKeys)
		repair := func(timestamp int64) *coord.Call {
			return &coord.Call{
				Kind: coord.CallApply, Intent: coord.IntentRepair, Keyspace: "t", Key: key, Token: prepare.Token,
				Epoch: roundEpoch(), Version: version(timestamp, "c1", valueAt(timestamp)),
			}
		}
		calls := slices.Insert([]*coord.Call{repair(at + 1), repair(at + 2)}, i%3, prepare)

		done := make(responses, len(calls))
		for _, call := range calls {
			call.Caller = done
			c.r.Do(call)
		}
		for range calls {
			if call := <-done; call.Err != nil {
				c.t.Fatalf("%s: %v", call.Kind, call.Err)
			}
		}
		if got := prepare.Reports[0].Held; string(got.Value) != valueAt(got.Timestamp) {
			c.t.Errorf("version %d comes with the value %q", got.Timestamp, bytes.TrimSpace(got.Value))
		}
	}
}

func roundNeedsEpoch(c *replicaCase) {
	c.open()
	r := transaction(now(), "a")
	r.writes(0, "v")

	// Whoever has seen no promise at an epoch knows that no round of an earlier epoch can get one.
	_, err := askWith(c, coord.Header{Epoch: roundEpoch() + 1}, coord.PromisesRequest{})
	c.wantError("list promises", err, nil)
	_, err = askWith(c, coord.Header{Epoch: roundEpoch()}, coord.PromisesRequest{})
	for _, err := range []error{err, c.do(r.call(coord.CallPrepareKeys)).Err, c.do(r.call(coord.CallAcceptKeys)).Err} {
		if _, stale := errors.AsType[*coord.StaleRingError](err); !stale {
			c.t.Errorf("at an earlier epoch: got error %v", err)
		}
	}
	c.wantOpen(0)
	c.holds("t", "a", coord.Version{})
}

// numberedKeys returns keys in the order of names.
func numberedKeys(count int) (keys []string) {
	for i := range count {
		keys = append(keys, fmt.Sprintf("k%05d", i))
	}
	return keys
}

func malformedRounds(c *replicaCase) {
	c.open()
	for name, spoil := range map[string]func(*round){
		"no keys":        func(r *round) { r.Keys = nil },
		"unsorted keys":  func(r *round) { slices.Reverse(r.Keys) },
		"a repeated key": func(r *round) { r.Keys[1] = r.Keys[0] },
		"a NUL":          func(r *round) { r.Keys[1].Key = "b\x00" },
		"another ballot": func(r *round) { r.Keys[1].Version.Timestamp++ },
		"a plain write":  func(r *round) { r.Keys[1].Version.History = nil },
		"a long value":   func(r *round) { r.writes(1, strings.Repeat("x", coord.MaxRoundValueBytes+1)) },
		"a bad version":  func(r *round) { r.Keys[1].Version.Tombstone = true },
		"too many keys": func(r *round) {
			r.Keys = append(r.Keys, transaction(0, numberedKeys(coord.MaxRoundKeys-1)...).Keys...)
		},
	} {
		r := transaction(now(), "a", "b")
		r.writes(0, name)
		r.writes(1, name)
		spoil(r)
		c.rejected(c.do(r.call(coord.CallAcceptKeys)))
		c.holds("t", "a", coord.Version{})
		c.wantOpen(0)
	}
}

func roundRefused(c *replicaCase) {
	c.open()
	at := now()
	locked := changed(coord.Version{}, at, "c2", "v")
	locked.Lock = &coord.Lock{Since: 1, Record: "record"}
	c.repair("locked", locked)
	c.repair("higher", version(at+1000, "c2", "v"))
	c.promised("promised", at+1000, "c2")
	c.wantError("prepare", c.prepare("busy", at, "c2", time.Minute).Err, nil)
	c.passes(abandoned(at, "overdue"), coord.CallPrepareKeys)

	for key, want := range map[string]coord.PreemptedError{
		"locked": {Busy: true}, "busy": {Busy: true}, "claimed": {Busy: true}, "higher": {}, "promised": {},
		"overdue": {Busy: true, Overdue: true},
	} {
		c.do(&coord.Call{
			Kind: coord.CallHead, Keyspace: "t", Key: "claimed", Priority: coord.Priority{Since: 1}, Hold: time.Second,
		})
		want.KeyIndex = 1
		c.refuses(transaction(at+1, "a", key), coord.CallPrepareKeys, want)
		c.wantPromise(coord.NoPromise, "a")
	}

	// Only a recovery can end a promise, so locks and claims must not stop it.
	c.passes(recovery(at+2, "claimed", "locked"), coord.CallPrepareKeys)
}

func roundHasItsTurn(c *replicaCase) {
	c.open()
	meet := func(claim coord.Priority) coord.Priority {
		call := &coord.Call{Kind: coord.CallHead, Keyspace: "t", Key: "k", Priority: claim, Hold: time.Minute}
		return c.do(call).OldestPriority
	}
	first := transaction(now(), "k")
	first.priority = coord.Priority{Since: 1, Exclusive: true}
	first.writes(0, "v")
	second := transaction(now(), "k")
	second.priority = coord.Priority{Since: 2, Exclusive: true}

	meet(second.priority)
	meet(first.priority)
	c.refuses(second, coord.CallPrepareKeys, coord.PreemptedError{Busy: true})
	c.passes(first, coord.CallPrepareKeys, coord.CallAcceptKeys)
	if oldest := meet(second.priority); oldest != second.priority {
		c.t.Errorf("the oldest claim is %+v, want %+v", oldest, second.priority)
	}
}

func promiseOutlastsRelease(c *replicaCase) {
	c.open()
	at := now()
	c.passes(transaction(at, "a", "b"), coord.CallPrepareKeys, coord.CallReleaseKeys)
	c.preempted(c.send(coord.IntentWrite, "b", version(at-1, "c2", "older")))
	c.apply("t", "b", version(at+1, "c2", "newer"))
}

func acceptIsWhole(c *replicaCase) {
	c.open()
	at := now()
	c.repair("higher", version(at+1000, "c2", "v"))
	c.promised("promised", at+1000, "c2")
	c.passes(abandoned(at-1, "taken"), coord.CallPrepareKeys)

	for key, want := range map[string]coord.PreemptedError{
		"higher": {}, "promised": {}, "taken": {Busy: true, Overdue: true},
	} {
		r := transaction(at, "a", key)
		r.writes(0, "first")
		r.writes(1, "second")
		want.KeyIndex = 1
		c.refuses(r, coord.CallAcceptKeys, want)
		c.holds("t", "a", coord.Version{})
		c.wantPromise(coord.NoPromise, "a")
	}

	// A promise of the same ballot does not cover a key that it does not name.
	c.passes(transaction(at, "a"), coord.CallPrepareKeys)
	wider := transaction(at, "a", "b")
	wider.writes(1, "unguarded")
	c.preempted(c.do(wider.call(coord.CallAcceptKeys)))
	c.holds("t", "b", coord.Version{})
}

func acceptPromises(c *replicaCase) {
	c.open()
	r := transaction(now(), "read", "written")
	written := r.writes(1, "v")
	c.passes(r, coord.CallAcceptKeys)
	c.holds("t", "written", written)
	c.wantPromise(coord.PromiseOpen, "read", "written")
}

func releaseIsExact(c *replicaCase) {
	c.open()
	at := now()
	r := abandoned(at, "a", "b")
	c.passes(r, coord.CallPrepareKeys)
	c.passes(transaction(at-1, "a", "b"), coord.CallReleaseKeys)
	c.passes(transaction(at+1, "a", "b"), coord.CallReleaseKeys)
	c.wantPromise(coord.PromiseOverdue, "a", "b")

	c.adopt(roundEpoch()+1, "later")
	c.passes(r, coord.CallReleaseKeys)
	c.wantPromise(coord.NoPromise, "a", "b")
}

func releaseFollowsAccept(c *replicaCase) {
	c.open()
	keys := numberedKeys(coord.SharedRoundKeys)
	for range 10 {
		r := transaction(now(), keys...)
		for i := range keys {
			r.writes(i, strings.Repeat("x", coord.ShortValueBytes-len(keys[i])))
		}
		c.passesInOrder(r, coord.CallAcceptKeys, coord.CallReleaseKeys)
		c.wantOpen(0)
	}
}

// The order of the responses tells a coordinator that it must repeat the release.
func overtakingReleaseRespondsFirst(c *replicaCase) {
	c.open()
	for range 10 {
		for _, overtaken := range []coord.CallKind{coord.CallPrepareKeys, coord.CallAcceptKeys} {
			r := transaction(now(), "a", "b")
			if overtaken == coord.CallAcceptKeys {
				r.writes(0, "v")
			}
			c.passesInOrder(r, coord.CallReleaseKeys, overtaken)
			c.wantOpen(1)
			c.passes(r, coord.CallReleaseKeys)
		}
	}
}

func promiseGuardsKeys(c *replicaCase) {
	c.open()
	at := now()
	c.passes(abandoned(at, "a", "b"), coord.CallPrepareKeys)
	for _, call := range []*coord.Call{
		c.prepare("b", at+1, "c2", 0),
		c.send(coord.IntentWrite, "b", version(at+1, "c2", "plain")),
		c.send(coord.IntentPropose, "b", changed(coord.Version{}, at+1, "c2", "conditional")),
	} {
		if got := c.preempted(call); !got.Busy || !got.Overdue {
			c.t.Errorf("%s: got the refusal %#v", call.Kind, got)
		}
	}

	committed := deletion(at+1, "c2")
	c.repair("b", committed)
	c.drop("t", "b", committed.Head)
	c.holds("t", "b", coord.Version{})
	c.wantPromise(coord.PromiseOverdue, "b")
	c.apply("other", "b", version(at+1, "c2", "of another tenant"))
}

func wantedKey(c *replicaCase) {
	c.open()
	// A writer goes first only for a moment, which a slow machine may miss. So one of several attempts must show it.
	for _, key := range numberedKeys(20) {
		at := now()
		first := transaction(at, key)
		c.passes(first, coord.CallPrepareKeys)
		c.preempted(c.prepare(key, at+1, "c2", 0))
		c.passes(first, coord.CallReleaseKeys)
		if c.do(transaction(at+2, key).call(coord.CallPrepareKeys)).Err == nil {
			continue
		}

		c.promised(key, at+3, "c2")
		c.passes(transaction(at+4, key), coord.CallPrepareKeys)
		return
	}
	c.t.Error("the next transaction has always gone before the writer")
}

func promiseIsUndecided(c *replicaCase) {
	c.open()
	at := now()
	v := version(at, "c1", "v")
	v.Expires = at + int64(time.Hour)
	c.apply("t", "k", v)
	check := func(when string, undecided int64) {
		c.t.Helper()
		if got := c.do(&coord.Call{Kind: coord.CallHead, Keyspace: "t", Key: "k"}).Undecided; got != undecided {
			c.t.Errorf("%s: a read reports the undecided ballot %d, want %d", when, got, undecided)
		}
		for _, brief := range []bool{false, true} {
			req := coord.ListRequest{Keyspace: "t", Order: coord.ByName, Limit: 10, Brief: brief, ForClient: brief}
			page, err := ask(c, req)
			if err != nil || len(page.Items) != 1 || page.Items[0].Decided != (undecided == 0) {
				c.t.Errorf("%s: got the listing %+v, error %v", when, page.Items, err)
			}
		}
	}

	r := transaction(at+1, "k")
	c.passes(r, coord.CallPrepareKeys)
	check("with a promise", at+1)
	c.passes(r, coord.CallReleaseKeys)
	check("after the release", 0)

	missed := transaction(at+2, "k")
	c.passes(missed, coord.CallPrepareKeys)
	release := missed.call(coord.CallReleaseKeys)
	release.Intent = coord.IntentPropose
	c.wantError("release", c.do(release).Err, nil)
	check("after the release of a proposal that the replica has missed", at+2)
}

func promiseSurvives(c *replicaCase) {
	c.open()
	at := now()
	kept := transaction(at, "a", "b")
	released := transaction(at, "c")
	c.passes(released, coord.CallPrepareKeys)
	c.passes(kept, coord.CallPrepareKeys)
	c.passes(released, coord.CallReleaseKeys)

	for range 2 {
		c.r = c.suite.Reopen(c.t, c.r)
		c.wantPromise(coord.PromiseOverdue, "a", "b")
		want := []coord.PromisedKeys{{Keyspace: "t", Keys: kept.Keys, Timestamp: kept.ballot.Timestamp}}
		if got := c.wantOpen(1); !reflect.DeepEqual(got, want) {
			c.t.Errorf("got the overdue promises %+v", got)
		}
	}
	c.passes(kept, coord.CallReleaseKeys)
	c.r = c.suite.Reopen(c.t, c.r)
	c.wantOpen(0)
}

func recoveryTakesOver(c *replicaCase) {
	c.open()
	at := now()
	dead := abandoned(at, "a", "b")
	dead.writes(0, "late")
	c.passes(dead, coord.CallPrepareKeys)
	c.passes(abandoned(at, "c", "d"), coord.CallPrepareKeys)
	c.passes(transaction(at, "young"), coord.CallPrepareKeys)
	c.refuses(recovery(at+1, "young"), coord.CallPrepareKeys, coord.PreemptedError{Busy: true})

	err := c.do(recovery(at+1, "b", "c").call(coord.CallPrepareKeys)).Err
	missing, _ := errors.AsType[*coord.MissingKeysError](err)
	if missing == nil || !reflect.DeepEqual(missing.Keys, transaction(0, "a", "d").Keys) {
		c.t.Fatalf("with some keys: got error %v, missing keys %+v", err, missing)
	}
	c.refuses(recovery(at-1, "a", "b"), coord.CallPrepareKeys, coord.PreemptedError{Overdue: true})

	whole := recovery(at+1, "a", "b", "c", "d")
	c.passes(whole, coord.CallPrepareKeys)
	c.preempted(c.do(dead.call(coord.CallAcceptKeys)))
	c.passes(dead, coord.CallReleaseKeys)
	c.r = c.suite.Reopen(c.t, c.r)
	c.wantOpen(2)
	c.passes(whole, coord.CallReleaseKeys)
	c.wantPromise(coord.NoPromise, "a", "b", "c", "d")
}

func olderRecoveryWins(c *replicaCase) {
	c.open()
	at := now()
	c.passes(recovery(at, "a"), coord.CallPrepareKeys)
	c.refuses(recovery(at+1, "a"), coord.CallPrepareKeys, coord.PreemptedError{Busy: true})
	older := recovery(at+2, "a")
	older.First = at - 1
	c.passes(older, coord.CallPrepareKeys)
}

func largeRecovery(c *replicaCase) {
	c.open()
	at := now()
	keys := numberedKeys(3000)
	first := recovery(at, keys...)
	first.hold = 0
	for i := range keys {
		first.writes(i, fmt.Sprintf("%*d", coord.ShortValueBytes, i))
	}
	long := first.writes(1500, string(noise(coord.MaxValueBytes)))
	c.passes(first, coord.CallAcceptKeys)
	c.holds("t", keys[1500], long)

	err := c.do(recovery(at+1, keys[0]).call(coord.CallPrepareKeys)).Err
	if missing, _ := errors.AsType[*coord.MissingKeysError](err); missing == nil || len(missing.Keys) != len(keys)-1 {
		c.t.Fatalf("with one key: got error %v", err)
	}
	c.refuses(recovery(at-1, keys...), coord.CallPrepareKeys, coord.PreemptedError{Overdue: true})

	reports := c.passes(recovery(at+1, keys...), coord.CallPrepareKeys).Reports
	if len(reports) != len(keys) {
		c.t.Fatalf("got %d reports for %d keys", len(reports), len(keys))
	}
	for i, got := range reports {
		want := &first.Keys[i].Version
		if !sameHead(got.Held.Head, want.Head) || (i != 1500 && !bytes.Equal(got.Held.Value, want.Value)) {
			c.t.Fatalf("report %d: got %s with %d bytes", i, &got.Held.Head, len(got.Held.Value))
		}
	}
}

func roundBehindHorizon(c *replicaCase) {
	c.open()
	stamp := coord.Stamp(1)
	key := stamp.Key("receipt")
	forget := func(req coord.ForgetRequest) {
		_, err := ask(c, req)
		c.wantError("forget", err, nil)
	}
	forget(coord.ForgetRequest{Raise: stamp.End()}) // A drop would go on in the background, beside the recovery.
	for _, kind := range []coord.CallKind{coord.CallPrepareKeys, coord.CallAcceptKeys} {
		late := transaction(stamp.End(), key)
		late.writes(0, "late")
		c.refuses(late, kind, coord.PreemptedError{})
	}

	// What a recovery stores behind the horizon is dropped again.
	r := recovery(now(), key)
	stored := r.writes(0, "recovered")
	c.passes(r, coord.CallPrepareKeys, coord.CallAcceptKeys, coord.CallReleaseKeys)
	c.holds("t", key, stored)
	for deadline := time.Now().Add(responseTimeout); new(c.head("t", key)).Exists(); time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			c.t.Fatal("the key stays")
		}
		forget(coord.ForgetRequest{Drop: stamp.End(), Keyspaces: []string{"t"}})
	}
}

func promisesVoided(c *replicaCase) {
	c.open()
	at := now()
	c.passes(abandoned(at, "before"), coord.CallPrepareKeys)
	after := abandoned(at, "after").call(coord.CallPrepareKeys)
	after.Epoch++
	c.wantError("prepare", c.do(after).Err, nil)

	topology := coord.Topology{Epoch: roundEpoch() + 1, PromisesFrom: roundEpoch() + 1}
	encoded, err := topology.Encode()
	c.wantError("encode", err, nil)
	c.adopt(topology.Epoch, string(encoded))
	c.wantPromise(coord.NoPromise, "before")
	c.wantPromise(coord.PromiseOverdue, "after")

	deleted := []coord.TenantRecord{{ID: "t", Deleted: true}}
	c.catalog(coord.CatalogRequest{TopologyID: topologyAt(topology.Epoch), Tenants: deleted})
	c.wantOpen(0)
	late := recovery(at+1, "late").call(coord.CallPrepareKeys)
	late.Epoch++
	c.rejected(c.do(late))
	c.wantOpen(0)
}

func promisesBeforeSnapshot(c *replicaCase) {
	c.open()
	at := now()
	open := transaction(at, "a")
	open.writes(0, "v")
	c.passes(open, coord.CallPrepareKeys)
	_, err := c.hold(1, coord.MaxHoldTime)
	c.wantError("hold", err, coord.ErrPromisesOpen)

	// A poll without a refusal does not end an earlier one.
	for _, refuseFor := range []time.Duration{coord.MaxHoldTime, 0} {
		_, err = ask(c, coord.PromisesRequest{RefuseFor: refuseFor})
		c.wantError("list promises", err, nil)
	}
	c.refuses(transaction(at, "b"), coord.CallPrepareKeys, coord.PreemptedError{Busy: true})
	c.passes(recovery(at, "c"), coord.CallPrepareKeys, coord.CallReleaseKeys)
	c.passes(open, coord.CallAcceptKeys, coord.CallReleaseKeys)
	c.snapshot(1, coord.NodeMark{}, coord.LineageUnknown)
}
