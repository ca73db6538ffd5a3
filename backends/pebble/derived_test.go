package pebble

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/backends/pebble/internal/erasure"
	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/backends/pebble/internal/snapshot"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
	"github.com/pairdb/coordinator/ring"
)

// lossCase is a node that has something in each derived structure, and then suffers a loss.
type lossCase struct {
	t    *testing.T
	node *Node
	loss *loss

	// These fields describe the node before the loss.
	keys     []coord.Position
	watching coord.ChangesRequest
	changes  int
	mark     coord.NodeMark
	freed    int64
	dirty    []erasure.Segment
	report   coord.Report

	// rebuilt is a new node that has been sent the records which the loss has left.
	rebuilt *Node
}

const pinnedKey = "placeholder"

func newLossCase(t *testing.T) *lossCase {
	n := openTestNode(t, NodeOptions{CheckInvariants: true})
	c := &lossCase{t: t, node: n, watching: coord.ChangesRequest{Keyspace: "t", Limit: coord.MaxScanPage}}
	c.watching.After = must.Value(ask(t, n, c.watching))(t).Next

	random := rand.New(rand.NewPCG(1, 2))
	now := time.Now().UnixNano()
	for i := range int64(100) {
		key := []string{userKey(random.IntN(40)), stampedKey(int(i)), receiptKey(int(i))}[i%5/3*(1+i%2)]
		mustApply(t, n, key, []coord.Version{
			testVersion(now+i, document("a", i, 0)),
			testVersion(now+i, document("a", i, inlineBytes)),
			expiringVersion(now+i, now+int64(time.Hour), 10),
			deletion(now + i),
		}[random.IntN(4)])
	}
	mustApply(t, n, "dropped", deletion(7))
	must.Succeed(t, do(n, &coord.Call{Kind: coord.CallDrop, Keyspace: "t", Key: "dropped", Version: deletion(7)}).Err)

	deleteAndHide(t, n, "hidden")

	// A placeholder that hides a failed write is pinned.
	placeholder := deletion(now + 1)
	placeholder.History = &coord.History{}
	mustApply(t, n, pinnedKey, testVersion(now, nil))

	// After a full backup, the journal knows what changes.
	time.Sleep(time.Second)
	c.mark, _ = takeSnapshot(t, n, 1, coord.NodeMark{})
	exportToEnd(t, n, exportRequest("t", c.mark, coord.NodeMark{}))
	must.Value(ask(t, n, coord.CloseSnapshotRequest{Mark: c.mark, Remember: true}))(t)
	mustApply(t, n, pinnedKey, placeholder)

	recordTenant(t, n, coord.TenantRecord{ID: "t"})
	// An index that has not begun would pass every check.
	define(t, n, indexOn("", "a"))
	must.Succeed(t, do(n, roundCall(coord.CallPrepareKeys, now+1000, "promised", "with it")).Err)
	time.Sleep(time.Second) // The node builds its indexes, and writes a checkpoint.
	must.Succeed(t, n.tasks.run(t.Context(), 0, n.saveProgress))

	c.keys, _ = scanToEnd(t, n, coord.ScanRequest{Span: ring.Everything(), Limit: coord.MaxScanPage})
	c.changes = len(must.Value(ask(t, n, c.watching))(t).Changes)
	c.freed = n.space.Deleted.Load()
	opening := wholeReport()
	opening.Walk = new(coord.Walk)
	c.report = must.Value(ask(t, n, opening))(t)
	c.dirty = c.dirtySegments()
	return c
}

func (c *lossCase) dirtySegments() (dirty []erasure.Segment) {
	mustCommit(c.t, c.node, func(*writer) { dirty = c.node.ledger.Dirty(c.node.ledger.Cut()) })
	return dirty
}

// storedRanges returns the first half of each namespace's keys, and each kind of state by itself.
func (c *lossCase) storedRanges() (ranges []pebble.KeyRange) {
	byName := map[string][][]byte{}
	it := must.Value(c.node.db.NewIter(nil))(c.t)
	for it.First(); it.Valid(); it.Next() {
		name := string(it.Key()[:1])
		if bytes.HasPrefix(it.Key(), []byte(layout.DirtyPrefix)) {
			name = layout.DirtyPrefix
		} else if name == "m" {
			name = string(it.Key())
		}
		byName[name] = append(byName[name], bytes.Clone(it.Key()))
	}
	must.Succeed(c.t, it.Close())

	for name, keys := range byName {
		ranges = append(ranges, pebble.KeyRange{Start: []byte(name), End: append(keys[len(keys)/2], 0)})
	}
	return ranges
}

// suffer makes the node lose something, and builds the node with which it is compared.
func (c *lossCase) suffer(l *loss) {
	t := c.t
	c.loss = l
	c.rebuilt = openTestNode(t, NodeOptions{})
	define(t, c.rebuilt, indexOn("", "a"))
	for _, key := range c.keys {
		if !slices.ContainsFunc(l.tokens, func(s ring.Span) bool { return s.Contains(key.Token) }) {
			mustApply(t, c.rebuilt, key.Key, read(c.node, key.Key).Held)
		}
	}

	if l.total {
		must.Value(ask(t, c.node, coord.ClearRequest{Below: 1, UUID: "new"}))(t)
	} else {
		cutOut(t, c.node, l.keys.Start, l.keys.End)
	}
}

// same compares what the node and the rebuilt one show.
func (c *lossCase) same(show func(*Node) any) error {
	if got, want := show(c.node), show(c.rebuilt); !reflect.DeepEqual(got, want) {
		return fmt.Errorf("got %v, want %v", got, want)
	}
	return nil
}

// check returns what is wrong with a structure. An index needs no case of its own.
func (c *lossCase) check(d derived) error {
	t, n := c.t, c.node
	switch d := d.(type) {
	case index, *secondaryIndexes:
		return n.VerifyIndexes(t.Context())
	case *cache:
		return c.same(func(n *Node) any {
			var versions []string
			for _, key := range c.keys {
				held := read(n, key.Key).Held
				versions = append(versions, fmt.Sprint(held.Timestamp, len(held.Value)))
			}
			return versions
		})
	case *keyCount:
		return c.same(func(n *Node) any { return n.Stats().Keys })
	case *hashTree:
		all := coord.ChecksumRequest{Spans: []ring.Span{ring.Everything()}}
		return errors.Join(
			c.same(func(n *Node) any { return must.Value(ask(t, n, all))(t) }),
			c.same(func(n *Node) any {
				return must.Value(ask(t, n, coord.SizesRequest{Keyspaces: []string{"t"}}))(t)
			}),
			n.Audit(t.Context()))
	case *stampedKeys:
		return unless(len(d.keyspaces()) >= len(c.rebuilt.stamped.keyspaces()), "a keyspace is not known")

	// No rebuild can tell the history, so the remaining structures must be either complete or on the safe side.
	case *nameGaps:
		return unless(d.Bytes() == 0, "a gap is left")
	case *lowWaterMarks:
		low := d.of(plainToken("t", "dropped"))
		return unless((low == 7 && !c.loss.total) || (low == 0 && c.loss.total), fmt.Sprint("low-water mark ", low))
	case *multiKeyPromises:
		promised := read(n, "with it").Promise != coord.NoPromise
		return unless(promised != c.loss.total, fmt.Sprint("the key has a promise: ", promised))
	case *changeLog:
		page, err := ask(t, n, c.watching)
		if errors.Is(err, coord.ErrChangesForgotten) {
			return nil
		}
		return errors.Join(err, unless(len(page.Changes) == c.changes && !c.loss.total, "the log has other changes"))
	case *recentRows:
		resp, err := ask(t, n, coord.CheckRequest{Rows: coord.Rows{Keyspace: "t"}, Since: c.mark.At})
		return errors.Join(err, unless(resp.Forgotten || !c.loss.takesRecords(), "a check overlooks the loss"))
	case *reportLog:
		later := wholeReport()
		later.Since = c.report.Position
		report, err := ask(t, n, later)
		return errors.Join(err, unless(report.Reach == 0 || !c.loss.takesRecords(), "a report overlooks the loss"))
	case *views:
		_, err := ask(t, n, coord.WalkRequest{Snapshot: c.report.Walked.Snapshot, Rows: coord.Rows{Keyspace: "t"}})
		return unless(errors.Is(err, coord.ErrSnapshotLost), "a snapshot outlasts the loss")
	case *nodeJournal:
		tokens, known := d.Changed("t", ring.Everything(), c.mark.At, coord.MaxScanPage)
		return unless(!known || slices.Contains(tokens, plainToken("t", pinnedKey)), "a change is missing")
	case *pins:
		held := read(n, pinnedKey).Held
		key := coord.Position{Token: plainToken("t", pinnedKey), Keyspace: "t", Key: pinnedKey}
		return unless(!d.MayDropEarly(&key, &held.Head, c.mark.At.Clock), "a placeholder has lost its pin")
	case *backups:
		lineage, err := snapshot.Lineage(n.db, c.mark)
		return errors.Join(err, unless(lineage == coord.LineageUnknown, "a backup can build on an earlier mark"))
	case *freedBytes:
		return unless(n.space.Deleted.Load() >= c.freed && c.freed > 0, "deleted bytes are forgotten")
	case *ledger:
		want := slices.Clone(c.dirty)
		for _, span := range c.loss.tokens {
			want = append(want, erasure.SegmentOf(span.First), erasure.SegmentOf(span.Last))
		}
		dirty := c.dirtySegments()
		isClean := func(s erasure.Segment) bool { return !slices.Contains(dirty, s) }
		return unless(!slices.ContainsFunc(want, isClean), "a segment with dead values is clean")
	}
	return errors.New("this test does not say what a loss means for it")
}

func unless(holds bool, problem string) error {
	if holds {
		return nil
	}
	return errors.New(problem)
}

// Whatever a structure stores is damaged in turn, and so are the records. Then the node is cleared.
func TestDerivedStructuresOutlastEveryLoss(t *testing.T) {
	losses := []*loss{lossOfEverything()}
	virtualtime.Test(t, func(t *testing.T) {
		c := newLossCase(t)
		for _, keys := range c.storedRanges() {
			losses = append(losses, damageOf(keys))
		}
	})

	for _, l := range losses {
		virtualtime.Test(t, func(t *testing.T) {
			c := newLossCase(t)
			c.suffer(l)
			for _, when := range []string{"after losing", "after a restart and the loss of"} {
				time.Sleep(time.Second) // The node builds what it has lost.
				for _, d := range c.node.section.derived {
					if err := c.check(d); err != nil {
						t.Errorf("%s %q to %q: %T: %v", when, l.keys.Start, l.keys.End, d, err)
					}
				}
				c.node = reopen(t, c.node)
			}
		})
	}
}

func TestIndexesHaveTheirOwnNamespaces(t *testing.T) {
	taken := []byte{
		'm', layout.Tenant, layout.LowWater, layout.Record, layout.Value, layout.Tree, layout.Watch, layout.Change,
		layout.Mark, layout.Promise, layout.Secondary,
	}
	for _, x := range openTestNode(t, NodeOptions{}).indexer.indexes {
		if slices.Contains(taken, x.namespace()) {
			t.Errorf("the namespace %q is used twice", x.namespace())
		}
		taken = append(taken, x.namespace())
	}
}

// After a rollback, the previous release would change records and leave the entries of a new index as they are.
func TestIndexBeginsWithItsClusterVersion(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		const next = coord.NewestClusterVersion + 1
		n := openTestNode(t, NodeOptions{Supports: coord.ClusterVersions{Oldest: next - 1, Newest: next}})
		mustCommit(t, n, func(w *writer) {
			w.Remove([]byte(layout.GarbageKey))
			n.garbage.since = next
			w.whenDurable(func() { must.Succeed(t, n.garbage.load(n.db.DB, w)) })
		})
		entries := (&agingNode{Node: n, t: t}).entries

		must.Succeed(t, n.ensureEpoch(t.Context(), next.FirstEpoch()-1))
		mustApply(t, n, "k", deletion(1))
		time.Sleep(time.Second)
		if entries() != 0 || n.garbage.Complete() {
			t.Errorf("before the upgrade, the index has %d entries, or is complete", entries())
		}

		must.Succeed(t, n.ensureEpoch(t.Context(), next.FirstEpoch()))
		time.Sleep(time.Second)
		if entries() != 1 || !n.garbage.Complete() {
			t.Errorf("after the upgrade, the index has %d entries, or is incomplete", entries())
		}
	})
}
