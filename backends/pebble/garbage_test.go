package pebble

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/backends/pebble/internal/garbage"
	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
	"github.com/pairdb/coordinator/ring"
)

// agingNode is a node whose wall clock and running time the test advances together.
type agingNode struct {
	*Node
	t       *testing.T
	elapsed testClock
	skew    testClock // skew moves only the wall clock.
}

func openAgingNode(t *testing.T) *agingNode {
	n := &agingNode{t: t}
	n.Node = openTestNode(t, NodeOptions{Clock: n.elapsed.read, Wall: func() time.Time {
		return time.Unix(1e9, 0).Add(n.elapsed.read() + n.skew.read())
	}})
	return n
}

func (n *agingNode) now() int64 { return n.opts.Wall().UnixNano() }

func (n *agingNode) awaitIndex() {
	must.Eventually(n.t, "the garbage index is complete", n.garbage.Complete)
}

func (n *agingNode) entries() (count int) {
	must.Succeed(n.t, layout.Each(n.db, layout.Garbage, func(_, _ []byte) error {
		count++
		return nil
	}))
	return count
}

func (n *agingNode) send(kind coord.CallKind, at coord.Position, v coord.Version) {
	done := make(finished, 1)
	n.Do(&coord.Call{
		Kind: kind, Intent: coord.IntentRepair, Token: at.Token, Keyspace: "t", Key: at.Key, Version: v, Caller: done,
	})
	must.Succeed(n.t, (<-done).Err)
}

// writeMixture writes and overwrites keys of all kinds for five hours. Many of them share a bucket.
func (n *agingNode) writeMixture(r *rand.Rand) {
	lease, _ := coord.AcquireLease("holder", "", time.Hour)(coord.State{}, time.Now())
	for range 300 {
		n.elapsed.advance(time.Minute)
		name := fmt.Sprint(r.IntN(40))
		keys := []string{name, "k" + name, coord.LeaseKey(name), coord.RecordKey(name), coord.ReceiptKey(name)}
		key := keys[r.IntN(len(keys))]

		v := testVersion(n.now(), lease.Value)
		switch r.IntN(6) {
		case 0:
			v = deletion(n.now())
		case 1:
			v.Expires = n.now() + int64(time.Hour)
		case 2:
			v.History = v.Repeated()
			v.Lock = &coord.Lock{Record: "c1/0", Since: 1}
		case 3:
			v = deletion(n.now())
			v.History = &coord.History{} // This makes a placeholder.
		}
		n.send(coord.CallApply, coord.Position{Token: plainToken("t", key) >> 8, Key: key}, v)
	}
	n.elapsed.advance(time.Second)
}

// wantNoEntriesAfterDrops drops all records, and checks that no entry outlives them.
func (n *agingNode) wantNoEntriesAfterDrops() {
	page := must.Value(ask(n.t, n, coord.ScanRequest{Span: ring.Everything(), Limit: 1000}))(n.t)
	for _, item := range page.Items {
		n.send(coord.CallDrop, item.Position, coord.Version{Head: item.Head})
	}
	if left := n.entries(); left != 0 {
		n.t.Errorf("%d entries have no record", left)
	}
}

func garbageScan() coord.GarbageRequest {
	return coord.GarbageRequest{Span: ring.Everything(), DeadFor: 2 * time.Hour, ReceiptTTL: time.Hour, Limit: 100}
}

func (n *agingNode) allGarbage(req coord.GarbageRequest) []coord.Position {
	n.t.Helper()
	found, _ := readToEnd(n.t, n, &req, &req.After)
	return found
}

// wantSameAsWalk compares a collection with a scan that names the keyspace, and so reads all records.
func (n *agingNode) wantSameAsWalk() {
	n.t.Helper()
	for _, span := range []ring.Span{ring.Everything(), {First: 1 << 53, Last: 7 << 53}} {
		for _, limit := range []int{1, 7, 1000} {
			req := garbageScan()
			req.Span = span
			req.Limit = limit
			got := n.allGarbage(req)
			req.Keyspace = "t"
			want := n.allGarbage(req)
			if !slices.Equal(got, want) || len(want) == 0 {
				n.t.Errorf("span %v in pages of %d: got %d keys, want %d", span, limit, len(got), len(want))
			}
		}
	}
}

func TestGarbageIndexFindsWhatAWalkFinds(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	n := openAgingNode(t)
	n.writeMixture(r)
	n.wantSameAsWalk()
	n.writeMixture(r)
	n.wantSameAsWalk()
	n.wantNoEntriesAfterDrops()
}

func TestGarbageIndexIsRebuiltAfterDamage(t *testing.T) {
	for _, lost := range []pebble.KeyRange{
		{Start: []byte{layout.Garbage}, End: []byte{layout.Garbage, 0, 2}},
		{Start: []byte{layout.Record}, End: []byte{layout.Record, 0, 0x80}},
	} {
		n := openAgingNode(t)
		n.writeMixture(rand.New(rand.NewPCG(1, 2)))
		cutOut(t, n.Node, lost.Start, lost.End)
		n.awaitIndex()
		n.wantSameAsWalk()
		n.wantNoEntriesAfterDrops()
	}
}

func TestCollectionReadsOnlyDueRecords(t *testing.T) {
	n := openAgingNode(t)
	mustApply(t, n.Node, "due", deletion(n.now()))
	n.elapsed.advance(3 * time.Hour)
	for i := range 50 {
		v := testVersion(n.now(), nil)
		mustApply(t, n.Node, fmt.Sprint("live", i), v)
		mustApply(t, n.Node, coord.ReceiptKey(fmt.Sprint(i)), v)
		v.Expires = n.now() + int64(time.Hour)
		mustApply(t, n.Node, fmt.Sprint("expiring", i), v)
		mustApply(t, n.Node, fmt.Sprint("deleted", i), deletion(n.now()))
	}
	n.elapsed.advance(time.Minute)

	page := must.Value(ask(t, n, garbageScan()))(t)
	if len(page.Items) != 1 || page.Visited != 1 || page.Next != nil || page.OldestUnlisted != time.Minute {
		t.Errorf("got %+v, want one visited record, and tombstones of one minute", page)
	}
}

func TestSlowDiskShortensThePagesOfACollection(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		const keys = 50
		n, disk := openColdNode(t, 0, 0)
		v := testVersion(2, make([]byte, inlineBytes))
		v.Expires = 3
		for i := range keys {
			mustApply(t, n, coldKey(i), v)
		}
		must.Succeed(t, n.db.Flush())
		time.Sleep(time.Second)

		disk.delay.Store(int64(maxLookupTime / 10))
		defer disk.delay.Store(0)
		req := garbageScan()
		req.DeadFor = time.Millisecond
		if page := must.Value(ask(t, n, req))(t); len(page.Items) == keys {
			t.Error("one page has waited for all records")
		}
		if found, _ := readToEnd(t, n, &req, &req.After); len(found) != keys {
			t.Errorf("the pages have %d keys, want %d", len(found), keys)
		}
	})
}

func TestWrongClockCollectsNothingEarly(t *testing.T) {
	for _, skew := range []time.Duration{-100 * time.Hour, 100 * time.Hour} {
		n := openAgingNode(t)
		mustApply(t, n.Node, "k", deletion(n.now()))
		n.elapsed.advance(time.Hour)
		n.skew.advance(skew)

		page := must.Value(ask(t, n, garbageScan()))(t)
		if len(page.Items) != 0 || page.OldestUnlisted.Round(time.Second) != time.Hour {
			t.Errorf("with a skew of %v: got %+v, want an unlisted tombstone of one hour", skew, page)
		}
	}
}

// The entries have no records, so the number of visited records shows which way the scan has taken.
func TestCollectionWalksOnlyWhereManyEntriesAreDue(t *testing.T) {
	n := openAgingNode(t)
	fillKeyspace(t, n.Node, "t", 3)
	mustCommit(t, n.Node, func(w *writer) {
		head := deletion(n.now()).Head
		for token := range ring.Token(garbage.MaxVisits + 1) {
			w.Put(garbage.AppendEntry(nil, &coord.Position{Token: token, Keyspace: "t", Key: "k"}, &head), nil)
		}
	})

	if page := must.Value(ask(t, n, garbageScan()))(t); page.Visited != 0 {
		t.Errorf("%d records were visited while the entries are young", page.Visited)
	}
	n.elapsed.advance(3 * time.Hour)
	if page := must.Value(ask(t, n, garbageScan()))(t); page.Visited != 3 || len(page.Items) != 0 {
		t.Errorf("got %+v, want a walk over the three live records", page)
	}
}

func TestStaleGarbageEntryListsNothing(t *testing.T) {
	n := openAgingNode(t)
	mustApply(t, n.Node, "k", deletion(n.now()))
	stale := []byte{layout.Garbage}
	must.Succeed(t, layout.Each(n.db, layout.Garbage, func(key, _ []byte) error {
		stale = append(stale, key...)
		return nil
	}))
	n.elapsed.advance(3 * time.Hour)
	mustApply(t, n.Node, "k", deletion(n.now()))
	storeRaw(t, n.Node, stale, nil)

	if page := must.Value(ask(t, n, garbageScan()))(t); page.Visited != 1 || len(page.Items) != 0 {
		t.Errorf("got %+v, want the young tombstone visited but not listed", page)
	}
}

func TestGarbageIndexSeparatesKeysWithOneToken(t *testing.T) {
	n := openAgingNode(t)
	for _, key := range []string{"a", "ab", "b"} {
		n.send(coord.CallApply, coord.Position{Token: 1 << 54, Key: key}, deletion(n.now()))
	}
	n.elapsed.advance(3 * time.Hour)
	n.send(coord.CallApply, coord.Position{Token: 1 << 54, Key: "b"}, testVersion(n.now(), nil))
	n.wantSameAsWalk()
	n.wantNoEntriesAfterDrops()
}
