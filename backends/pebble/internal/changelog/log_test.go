package changelog

import (
	"bytes"
	"errors"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/coord"
)

// testLog is a log in memory. Every commit checks that no range deletion overlaps an earlier range deletion.
type testLog struct {
	*Log
	t           *testing.T
	incarnation uint64
	deletions   int
	deletedUpTo []byte
}

func newTestLog(t *testing.T) *testLog {
	db, err := pebble.Open("", &pebble.Options{FS: vfs.NewMem()})
	l := &testLog{Log: &Log{db: db}, t: t}
	l.check(err)
	t.Cleanup(func() { l.check(db.Close()) })
	l.restart()
	return l
}

func (l *testLog) check(err error) {
	l.t.Helper()
	if err != nil {
		l.t.Fatal(err)
	}
}

func (l *testLog) restart() {
	l.incarnation++
	log, err := Open(l.db, l.incarnation, 1<<20)
	l.check(err)
	l.Log = log
}

func (l *testLog) commit(b *layout.Batch) error {
	for r := b.Reader(); len(r) > 0; {
		if kind, start, end, _, _ := r.Next(); kind == pebble.InternalKeyKindRangeDelete {
			if bytes.Compare(start, l.deletedUpTo) < 0 {
				l.t.Errorf("a deletion begins at %x, and an earlier one ended at %x", start, l.deletedUpTo)
			}
			l.deletions = l.deletions + 1
			l.deletedUpTo = bytes.Clone(end)
		}
	}
	return errors.Join(b.Err, b.Commit(nil))
}

// change commits a change of a key in the keyspace "t", some time after the previous change.
func (l *testLog) change(key string, after time.Duration) {
	b := layout.NewBatch(l.db)
	defer b.Close()
	l.opened = l.opened.Add(-after)
	l.Add(b, &coord.Position{Keyspace: "t", Key: key}, &coord.Head{Timestamp: 1})
	l.Trim(b)
	l.check(l.commit(b))
}

func (l *testLog) read(after uint64, limit int) (coord.ChangesPage, error) {
	_, end, _ := l.Ask("t")
	return l.Read(&coord.ChangesRequest{Keyspace: "t", After: after, Limit: limit}, end, 1)
}

func (l *testLog) watch(keyspace string) {
	b := layout.NewBatch(l.db)
	defer b.Close()
	begin := l.Watch(b, keyspace)
	l.check(l.commit(b))
	begin()
}

func TestChangesAreShownOnceDurable(t *testing.T) {
	l := newTestLog(t)
	l.change("unwatched", 0)
	l.watch("t")
	since, _, _ := l.Ask("t")
	changed := l.Await("t", nil).Woken()
	l.change("a", 0)
	l.change("b", 0)
	if page, err := l.read(since, 10); err != nil || len(page.Changes) != 0 {
		t.Errorf("before Publish: got %+v, error %v", page, err)
	}
	l.Publish()
	<-changed
	for _, key := range []string{"a", "b"} {
		page, err := l.read(since, 1)
		if err != nil || len(page.Changes) != 1 || page.Changes[0].Key != key || page.More != (key == "a") {
			t.Fatalf("got %+v, error %v, want key %s", page, err, key)
		}
		since = page.Next
		l.restart()
	}
}

func TestOldAndUnknownPositionsAreForgotten(t *testing.T) {
	l := newTestLog(t)
	l.watch("t")
	first, _, _ := l.Ask("t")
	for range 6 {
		l.change("k", coord.ChangeMemory/2)
		l.Publish()
	}
	since, end, _ := l.Ask("t")
	for after, forgotten := range map[uint64]bool{
		first: true, since - 1: true, since: false, end: false, end + 1: true,
	} {
		if _, err := l.read(after, 10); errors.Is(err, coord.ErrChangesForgotten) != forgotten {
			t.Errorf("after %d, in a log from %d to %d: error %v", after, since, end, err)
		}
	}
}

// Pebble keeps n nested range deletions of a memtable as n*n/2 fragments on the heap.
func TestRangeDeletionsDoNotOverlap(t *testing.T) {
	l := newTestLog(t)
	for range 2 {
		l.watch("t")
		for i := range 12 {
			l.change("k", coord.ChangeMemory/2)
			l.Publish()
			if i == 5 {
				l.restart()
			}
		}
		l.keyspaces["t"].asked = time.Time{} // The watch ends.
		l.change("k", coord.ChangeMemory/2)
		if last, err := l.lastChange("t", 0, l.last); last != 0 || err != nil {
			t.Errorf("change %d outlives the watch, error %v", last, err)
		}
	}
	if l.deletions < 10 {
		t.Errorf("only %d deletions were seen", l.deletions)
	}
}

func TestWaiterSleepsThroughOtherKeys(t *testing.T) {
	l := newTestLog(t)
	l.watch("t")
	matched := l.Await("t", coord.KeyFilter{"own"})
	quiet := l.Await("t", coord.KeyFilter{"quiet"})
	for _, step := range []struct {
		key     string
		after   time.Duration
		waiting int
	}{{"other", 0, 2}, {"own/1", 0, 1}, {"other", 0, 1}, {"other", changePeriod, 0}} {
		l.change(step.key, step.after)
		l.Publish()
		if waiting := len(l.keyspaces["t"].waiters); waiting != step.waiting {
			t.Errorf("%d wait after %+v", waiting, step)
		}
	}
	if matched.Stop() != matched.Began+1 || quiet.Stop() != quiet.Began+3 {
		t.Errorf("from position %d, the waiters have reached %d and %d", quiet.Began, matched.Stop(), quiet.Stop())
	}
}

func TestFilteredReadIsBounded(t *testing.T) {
	l := newTestLog(t)
	l.watch("t")
	for range maxVisited + 1 {
		l.change("k", 0)
	}
	l.Publish()
	since, end, _ := l.Ask("t")
	page, err := l.Read(&coord.ChangesRequest{Keyspace: "t", After: since, Limit: 1, Filter: []string{"own"}}, end, 1)
	if err != nil || len(page.Changes) > 0 || !page.More || page.Next != end-1 {
		t.Errorf("in a log up to %d: got %+v, error %v", end, page, err)
	}
}
