package pebble

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/acceptor"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
)

// roundCall returns a call of a transaction that gives each of some sorted keys a short value.
func roundCall(kind coord.CallKind, timestamp int64, keys ...string) *coord.Call {
	v := testVersion(timestamp, []byte("value"))
	v.History = new(coord.Head).Changed(v.Ballot(), 0)
	call := &coord.Call{
		Kind: kind, Keyspace: "t", Key: keys[0], Token: plainToken("t", keys[0]),
		Epoch: coord.NewestClusterVersion.FirstEpoch(), Version: coord.Version{Head: v.Head},
	}
	if kind == coord.CallReleaseKeys {
		return call
	}
	call.Round = &coord.Round{First: timestamp}
	for _, key := range keys {
		call.Round.Keys = append(call.Round.Keys, coord.RoundKey{Token: plainToken("t", key), Key: key, Version: v})
	}
	return call
}

func recovering(call *coord.Call) *coord.Call {
	call.Round.Recovers = true
	call.Reserve = coord.ReserveForRead
	return call
}

// submit starts calls in order.
func submit(n *Node, calls ...*coord.Call) finished {
	done := make(finished, len(calls))
	for _, call := range calls {
		call.Caller = done
		n.Do(call)
	}
	return done
}

func promiseEntries(t *testing.T, n *Node) (entries int) {
	t.Helper()
	must.Succeed(t, layout.Each(n.db, layout.Promise, func(_, _ []byte) error {
		entries++
		return nil
	}))
	return entries
}

// afterCrash returns a node on what a power loss would leave of a disk.
func afterCrash(t *testing.T, disk *vfs.MemFS) *Node {
	t.Helper()
	return openTestNode(t, NodeOptions{FS: disk.CrashClone(vfs.CrashCloneCfg{}), Sync: true})
}

func TestPowerLossKeepsAllOrNoneOfAnAccept(t *testing.T) {
	for _, flaw := range flawsAfterPowerLoss(t) {
		t.Error(flaw)
	}
}

// flawsAfterPowerLoss lets the power fail at each write and sync of the log during an accept, and keeps a random part
// of what is not synced. It returns what is wrong with the nodes that start afterwards.
func flawsAfterPowerLoss(t *testing.T) (flaws []string) {
	virtualtime.Test(t, func(t *testing.T) {
		disk := vfs.NewCrashableMem()
		var crashes []*vfs.MemFS
		random := rand.New(rand.NewPCG(1, 2))
		crash := errorfs.Toggle{Injector: errorfs.InjectorFunc(func(op errorfs.Op) error {
			for percent := 0; isLog(op.Path) && percent <= 100; percent += 25 {
				crashes = append(crashes, disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: percent, RNG: random}))
			}
			return nil
		})}
		n := openTestNode(t, NodeOptions{FS: errorfs.Wrap(disk, &crash), Sync: true})
		keys := []string{"a", "b", "c", "d"}
		accept := roundCall(coord.CallAcceptKeys, 7, keys...)
		for i := range keys {
			accept.Round.Keys[i].Version.Value = make([]byte, coord.ShortValueBytes)
		}
		must.Succeed(t, n.ensureEpoch(t.Context(), accept.Epoch))
		synctest.Wait()
		crash.On()
		must.Succeed(t, do(n, accept).Err)
		crash.Off()
		synctest.Wait()

		var whole []bool
		for _, left := range append(crashes, disk.CrashClone(vfs.CrashCloneCfg{})) {
			after := openTestNode(t, NodeOptions{FS: left})
			stored := read(after, keys[0]).Held.Exists()
			for _, key := range keys {
				if got := read(after, key); got.Held.Exists() != stored || (got.Promise != coord.NoPromise) != stored {
					flaws = append(flaws, fmt.Sprintf("key %s has %s and promise %d", key, &got.Held.Head, got.Promise))
				}
			}
			whole = append(whole, stored)
		}
		if whole[0] || !whole[len(whole)-1] {
			t.Errorf("the accept has survived these power losses: %v, want the last and not the first", whole)
		}
	})
	return flaws
}

func TestReleaseLeavesTheDiskWithTheNextCommit(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		disk := vfs.NewCrashableMem()
		n := openTestNode(t, NodeOptions{FS: disk, Sync: true})
		must.Succeed(t, do(n, roundCall(coord.CallPrepareKeys, 7, "a", "b")).Err)
		before := n.Stats()
		must.Succeed(t, do(n, roundCall(coord.CallReleaseKeys, 7, "a")).Err)
		after := n.Stats()
		if before.Commits != 1 || after.Commits != 1 || before.OpenPromises != 1 || after.OpenPromises != 0 {
			t.Errorf("%d commits and %d promises before the release, %d and %d after it",
				before.Commits, before.OpenPromises, after.Commits, after.OpenPromises)
		}
		if got := read(afterCrash(t, disk), "b").Promise; got != coord.PromiseOverdue {
			t.Errorf("a crash after the release leaves the promise %d", got)
		}

		mustApply(t, n, "other", testVersion(8, nil))
		if got := read(afterCrash(t, disk), "b").Promise; got != coord.NoPromise {
			t.Errorf("a crash after the next commit leaves the promise %d", got)
		}
	})
}

// Rounds begin and end in random batches. After each commit, the disk has exactly the open promises, in few slots.
func TestStoredPromisesFollowTheOpenOnes(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		n := openTestNode(t, NodeOptions{CheckInvariants: true})
		random := rand.New(rand.NewPCG(1, 2))
		const keys = 8
		var open [keys]int64
		for at := int64(1); at < 500; {
			var calls []*coord.Call
			for promises := false; !promises || random.IntN(3) > 0; at++ {
				k := random.IntN(keys)
				if open[k] != 0 {
					calls = append(calls, roundCall(coord.CallReleaseKeys, open[k], userKey(k)))
					open[k] = 0
					continue
				}
				kind := []coord.CallKind{coord.CallPrepareKeys, coord.CallAcceptKeys}[random.IntN(2)]
				calls = append(calls, roundCall(kind, at, userKey(k)))
				open[k] = at
				promises = true
			}
			proceed := make(chan error)
			holdCommitter(n, proceed)
			synctest.Wait()
			done := submit(n, calls...)
			close(proceed)
			for range calls {
				must.Succeed(t, (<-done).Err)
			}

			var stored [keys]int64
			must.Succeed(t, layout.Each(n.db, layout.Promise, func(slot, entry []byte) error {
				p := must.Value(layout.DecodePromise(entry))(t)
				stored[p.Keys[0].Key[len("key")]-'0'] += p.Ballot.Timestamp
				return unless(slot[len(slot)-1] < keys, "a slot was not used again")
			}))
			if stored != open {
				t.Fatalf("the disk has the promises %v, want %v", stored, open)
			}
		}
	})
}

func TestVoidPromiseDoesNotReturnAfterACrash(t *testing.T) {
	epoch := coord.NewestClusterVersion.FirstEpoch() + 1
	topology := coord.Topology{Epoch: epoch, PromisesFrom: epoch}
	id := coord.TopologyID{Epoch: epoch}
	for _, req := range []coord.CatalogRequest{
		{TopologyID: id, Topology: must.Value(topology.Encode())(t)},
		{Tenants: []coord.TenantRecord{{ID: "t", Deleted: true}}},
	} {
		virtualtime.Test(t, func(t *testing.T) {
			disk := vfs.NewCrashableMem()
			n := openTestNode(t, NodeOptions{FS: disk, Sync: true})
			must.Succeed(t, do(n, roundCall(coord.CallPrepareKeys, 7, "a")).Err)
			must.Value(n.Catalog(t.Context(), req))(t)
			stored := promiseEntries(t, n)
			if open := afterCrash(t, disk).Stats().OpenPromises; stored != 1 || open != 0 {
				t.Errorf("of %d stored promises, %d are open after a crash", stored, open)
			}
		})
	}
}

func TestNodeWithAnUnreadablePromiseDoesNotStart(t *testing.T) {
	n := openTestNode(t, NodeOptions{})
	storeRaw(t, n, appendSlot(nil, 0), []byte("garbage"))
	must.Succeed(t, n.Close())
	if _, err := OpenNode(n.opts); !errors.Is(err, coord.ErrCorrupt) {
		t.Errorf("got error %v, want ErrCorrupt", err)
	}
}

func TestPromiseFormat(t *testing.T) {
	writer := coord.Writer{ID: "c", Incarnation: 4}
	p := &acceptor.MultiKeyPromise{Epoch: 2, Ballot: coord.Ballot{Timestamp: 3, Writer: writer}}
	p.Keyspace = "t"
	p.Keys = []coord.RoundKey{{Token: 5, Key: "a"}, {Token: 6, Key: "bc"}}
	const firstKey = "\x01\x02\x03\x04\x01ct\x00" + "\x00\x00\x00\x00\x00\x00\x00\x05a\x00"
	const want = firstKey + "\x00\x00\x00\x00\x00\x00\x00\x06bc\x00"
	if got := layout.AppendPromise(nil, p); string(got) != want {
		t.Errorf("got %q, want %q", got, want)
	}
	if got, err := layout.DecodePromise([]byte(want)); !reflect.DeepEqual(got, p) {
		t.Errorf("decoded %+v, error %v", got, err)
	}
	for size := range len(want) {
		if _, err := layout.DecodePromise([]byte(want[:size])); err == nil && size != len(firstKey) {
			t.Errorf("the first %d bytes are decoded", size)
		}
	}
}

func TestFullDiskServesOnlyRecoveries(t *testing.T) {
	const reserve = 1 << 30
	disk := testDisk(2 * reserve)
	n := openTestNode(t, NodeOptions{FS: disk, MinFreeBytes: reserve})
	mustApply(t, n, "a", testVersion(1, nil))
	must.Succeed(t, do(n, roundCall(coord.CallPrepareKeys, 7, "a", "b")).Err)
	setFree(disk, reserve/64)
	must.Succeed(t, n.space.Measure())

	// The deletion alone would be admitted.
	accept := roundCall(coord.CallAcceptKeys, 7, "a", "b")
	accept.Round.Keys[0].Version.Tombstone = true
	accept.Round.Keys[0].Version.Value = nil
	for _, call := range []*coord.Call{accept, roundCall(coord.CallPrepareKeys, 7, "c")} {
		if err := do(n, call).Err; !errors.Is(err, coord.ErrDiskFull) {
			t.Errorf("%s of a transaction: got error %v", call.Kind, err)
		}
	}
	if held := read(n, "a").Held; held.Timestamp != 1 {
		t.Errorf("a part of the rejected accept is stored: %s", &held.Head)
	}

	must.Succeed(t, do(n, recovering(roundCall(coord.CallPrepareKeys, 8, "a", "b"))).Err)
	tooLarge := recovering(roundCall(coord.CallAcceptKeys, 8, "a", "b"))
	tooLarge.Round.Keys[1].Version.Value = make([]byte, reserve/64)
	if err := do(n, tooLarge).Err; !errors.Is(err, coord.ErrDiskFull) {
		t.Errorf("a recovery that would fill the disk: got error %v", err)
	}
	must.Succeed(t, do(n, recovering(roundCall(coord.CallAcceptKeys, 8, "a", "b"))).Err)
	must.Succeed(t, do(n, roundCall(coord.CallReleaseKeys, 8, "a")).Err)
}

func TestLateReleaseStillEndsItsPromise(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		n := openTestNode(t, NodeOptions{})
		must.Succeed(t, do(n, roundCall(coord.CallPrepareKeys, 7, "a")).Err)
		proceed := make(chan error)
		holdCommitter(n, proceed)
		synctest.Wait()

		release := roundCall(coord.CallReleaseKeys, 7, "a")
		release.Intent = coord.IntentPropose // The node has missed the round's proposal.
		release.Deadline = time.Now().Add(time.Second)
		if err := do(n, release).Err; !errors.Is(err, errOverdue) {
			t.Errorf("behind a hanging commit: got error %v", err)
		}
		*release = coord.Call{} // The caller may use the call again.
		close(proceed)
		synctest.Wait()
		if got := read(n, "a").Promise; got != coord.NoPromise {
			t.Errorf("the key has the promise %d", got)
		}
		if got := read(n, "a").Undecided; got != 7 {
			t.Errorf("a read is warned of the ballot %d, and not of the missed proposal", got)
		}
	})
}

// A listing reads from an iterator that may be older than a whole round, which may have extended an expired value.
func TestSlowReadIsWarnedOfAReleasedRound(t *testing.T) {
	n := openTestNode(t, NodeOptions{})
	old := testVersion(1, nil)
	mustApply(t, n, "a", old)
	for _, kind := range []coord.CallKind{coord.CallPrepareKeys, coord.CallAcceptKeys, coord.CallReleaseKeys} {
		must.Succeed(t, do(n, roundCall(kind, 7, "a")).Err)
	}
	key := coord.Position{Token: plainToken("t", "a"), Keyspace: "t", Key: "a"}
	if undecided := n.multiKey.report(&key, &old.Head).undecided; undecided != 7 {
		t.Errorf("beside the old version, the undecided ballot is %d", undecided)
	}
	if got := read(n, "a").Undecided; got != 0 {
		t.Errorf("beside the new version, the undecided ballot is %d", got)
	}
}

func TestLookupsOfARoundRunSideBySide(t *testing.T) {
	withGatedNode(t, func(t *testing.T, n *Node, disk *gatedDisk, keys int) {
		var names []string
		for i := range min(keys, coord.MaxRoundKeys) {
			names = append(names, coldKey(i))
		}
		done := submit(n, roundCall(coord.CallPrepareKeys, time.Now().UnixNano(), names...))
		disk.wantWaiting(t, maxLookups)
		close(disk.pass)
		must.Succeed(t, (<-done).Err)
	})
}

func TestRoundDoesNotWaitForReadersOfLongValues(t *testing.T) {
	withGatedNode(t, func(t *testing.T, n *Node, disk *gatedDisk, _ int) {
		close(disk.pass)
		mustApply(t, n, "k", testVersion(1, make([]byte, 100_000)))
		for range maxLongReads {
			n.records.longReads <- struct{}{}
		}

		call := do(n, roundCall(coord.CallPrepareKeys, time.Now().UnixNano(), "k"))
		must.Succeed(t, call.Err)
		if size := len(call.Reports[0].Held.Value); size != 100_000 {
			t.Errorf("the report has %d bytes", size)
		}
	})
}

func TestRoundsOfABatchReportLimitedBytes(t *testing.T) {
	const fitting = 128
	state := keyState{current: &entry{storedVersion: storedVersion{size: maxReportedBytes / fitting}}}
	var values roundValues
	for range 2 * fitting {
		values.add(nil, state, new(coord.KeyReport))
	}
	if len(values.unread) != fitting {
		t.Errorf("%d values would be read, want %d", len(values.unread), fitting)
	}
}
