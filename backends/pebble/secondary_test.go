package pebble

import (
	"cmp"
	cryptorand "crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/term"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
)

func indexOn(prefix string, fields ...string) coord.Index {
	return coord.Index{Tenants: coord.AllTenants, Prefix: prefix, Fields: fields}
}

// define gives a node a topology with exactly some indexes.
func define(t testing.TB, n *Node, indexes ...coord.Index) {
	t.Helper()
	topology := coord.Topology{
		Cluster: "c", Epoch: coord.NewestClusterVersion.FirstEpoch(), Indexes: indexes,
		Version: n.catalog.storedTopology().ID.Version + 1,
	}
	req := coord.CatalogRequest{TopologyID: topology.ID(), Topology: must.Value(topology.Encode())(t)}
	must.Value(n.Catalog(t.Context(), req))(t)
}

// awaitBuilds needs virtual time.
func awaitBuilds(t *testing.T, n *Node) {
	t.Helper()
	time.Sleep(time.Second)
	must.Succeed(t, n.VerifyIndexes(t.Context()))
}

// withIndex runs a test in virtual time, on an empty node with a complete index.
func withIndex(t *testing.T, x coord.Index, test func(*testing.T, *Node)) {
	virtualtime.Test(t, func(t *testing.T) {
		n := openTestNode(t, NodeOptions{})
		define(t, n, x)
		awaitBuilds(t, n)
		test(t, n)
	})
}

// document returns a JSON object with one field, and some bytes of padding.
func document(field string, value any, padding int) []byte {
	text, _ := json.Marshal(map[string]any{field: value, "padding": strings.Repeat(" ", padding)})
	return text
}

func numbers(count int) (all []int) {
	for i := range count {
		all = append(all, i)
	}
	return all
}

func entriesOf(x coord.Index, order coord.Order, limit int) coord.IndexRequest {
	list := coord.ListRequest{Keyspace: "t", Prefix: x.Prefix, Order: order, Brief: true, Limit: limit}
	return coord.IndexRequest{ListRequest: list, Index: x.ID(), Fixed: []string{""}}
}

func indexedKeys(t *testing.T, n *Node, req coord.IndexRequest) (keys []string) {
	t.Helper()
	for _, item := range must.Value(ask(t, n, req))(t).Items {
		keys = append(keys, coord.KeyOfEntry(item.Position.Key))
	}
	return keys
}

// applyAll stores a version of many keys, which share their commits.
func applyAll(t *testing.T, n *Node, keyspace string, keys []int, version func(i int) coord.Version) {
	t.Helper()
	for chunk := range slices.Chunk(keys, 500) {
		var calls []*coord.Call
		for _, i := range chunk {
			calls = append(calls, &coord.Call{
				Kind: coord.CallApply, Intent: coord.IntentWrite, Keyspace: keyspace, Key: userKey(i),
				Token: plainToken(keyspace, userKey(i)), Version: version(i),
			})
		}
		release := make(chan error)
		holdCommitter(n, release)
		done := submit(n, calls...)
		close(release)
		for range calls {
			must.Succeed(t, (<-done).Err)
		}
	}
}

func numbered(i int) coord.Version { return testVersion(1, document("a", i, 0)) }

func locked(v coord.Version) coord.Version {
	v.History = new(coord.History)
	v.Lock = &coord.Lock{Record: "r", Since: 1}
	return v
}

func randomDocumentVersion(r *rand.Rand, timestamp int64) coord.Version {
	value := []any{r.IntN(3), nil, numbers(r.IntN(4)), numbers(term.MaxElements + 1)}[r.IntN(4)]
	v := testVersion(timestamp, document("a", value, []int{0, 0, inlineBytes, parseAheadBytes}[r.IntN(4)]))
	switch r.IntN(8) {
	case 0:
		v = deletion(timestamp)
	case 1:
		v.Expires = timestamp + 1
	case 2:
		v.Value = v.Value[1:]
	case 3:
		v.Type = coord.TypeHash
	}
	if r.IntN(5) == 0 {
		return locked(v)
	}
	return v
}

func TestEntriesFollowEveryChangeBesideBuildsAndCrashes(t *testing.T) {
	all := []coord.Index{indexOn("k", "a"), indexOn("*/", "a[]", "padding"), {Tenants: "u*", Fields: []string{"a"}}}
	withErasingNode(t, func(n *erasingNode) {
		t := n.t
		r := rand.New(rand.NewPCG(1, 2))
		for step := range int64(3000) {
			keyspace := []string{"t", "u", coord.TenantKeyspace("u", 1)}[r.IntN(3)]
			call := &coord.Call{Keyspace: keyspace, Key: fmt.Sprint("k", r.IntN(60), "/")}
			switch choice := r.IntN(200); {
			case choice == 0:
				n.crash()
			case choice < 6:
				define(t, n.Node, all[r.IntN(3):]...)
			case choice < 8:
				awaitBuilds(t, n.Node)
			case choice < 12:
				stripSettled(t, n.Node, step)
			case choice < 24:
				call.Version = do(n.Node, &coord.Call{Kind: coord.CallHead, Keyspace: keyspace, Key: call.Key}).Held
				call.Kind = coord.CallDrop
				do(n.Node, call) // The key may be absent.
			default:
				call.Kind = coord.CallApply
				call.Intent = coord.IntentRepair
				call.Version = randomDocumentVersion(r, step+1)
				must.Succeed(t, do(n.Node, call).Err)
			}
			time.Sleep(200 * time.Microsecond) // A build takes a step after many writes.
		}
		awaitBuilds(t, n.Node)
	})
}

func TestBuildIndexesARecordAsItIsInTheCriticalSection(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		n := openTestNode(t, NodeOptions{})
		applyAll(t, n, "t", numbers(3*indexStepRecords/2), numbered)
		define(t, n, indexOn("", "a"))
		synctest.Wait() // The builder rests after its first step.

		release := make(chan error)
		holdCommitter(n, release)
		written := make(chan error)
		go func() { written <- apply(n, userKey(999), testVersion(2, document("a", "new", 0))).Err }()
		time.Sleep(100 * time.Millisecond) // The second trial reads the old value, and its task follows the write.
		close(release)
		must.Succeed(t, <-written)
		awaitBuilds(t, n)
	})
}

func TestKeyspaceIsServedOnceTheBuildHasPassedIt(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		x := indexOn("", "a")
		n := openTestNode(t, NodeOptions{})
		applyAll(t, n, "t", numbers(2), numbered)
		applyAll(t, n, "u", numbers(2*indexStepRecords), numbered)
		req := entriesOf(x, coord.ByName, 10)
		if _, err := ask(t, n, req); !errors.Is(err, coord.ErrIndexIncomplete) {
			t.Errorf("without the definition: %v", err)
		}

		define(t, n, x)
		synctest.Wait()
		if got := indexedKeys(t, n, req); len(got) != 2 {
			t.Errorf("the first keyspace has %q", got)
		}
		req.Keyspace = "u"
		if _, err := ask(t, n, req); !errors.Is(err, coord.ErrIndexIncomplete) {
			t.Errorf("in the middle of the second keyspace: %v", err)
		}
	})
}

func TestFullDiskStopsABuildButNoDrop(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		disk := testDisk(500 * mib)
		n := openTestNode(t, NodeOptions{FS: disk, MinFreeBytes: 32 * mib})
		applyAll(t, n, "t", numbers(2), numbered)
		define(t, n, indexOn("", "a"))
		awaitBuilds(t, n)

		setFree(disk, 24*mib)
		must.Succeed(t, n.space.Measure())
		define(t, n, indexOn("", "b"))
		synctest.Wait()
		if all := n.secondary.Progress(); len(all) != 1 || !strings.Contains(all[0].Stuck, "disk full") {
			t.Errorf("on the full disk: %+v", all)
		}

		setFree(disk, 500*mib)
		time.Sleep(time.Minute)
		awaitBuilds(t, n)
		if p := n.secondary.Progress()[0]; p.Stuck != "" || p.Done != 1 || p.Keys != 2 {
			t.Errorf("afterwards: %+v", p)
		}
	})
}

func TestUnreadableValueFailsNoWrite(t *testing.T) {
	x := indexOn("", "a")
	withIndex(t, x, func(t *testing.T, n *Node) {
		mustApply(t, n, "k", testVersion(1, document("a", 1, inlineBytes)))
		it := must.Value(n.db.NewIter(layout.Bounds(layout.Secondary)))(t)
		it.Last()
		storeRaw(t, n, it.Key(), nil) // This row has the terms of the long value.
		must.Succeed(t, it.Close())

		mustApply(t, n, "k", testVersion(2, document("a", 2, 0)))
		awaitBuilds(t, n)
	})
}

func TestBuildMakesAnUndecodableRecordOpaque(t *testing.T) {
	withIndex(t, indexOn("", "b"), func(t *testing.T, n *Node) {
		mustApply(t, n, "k", numbered(1))
		key := coord.Position{Token: plainToken("t", "k"), Keyspace: "t", Key: "k"}
		storeRaw(t, n, layout.AppendKey(nil, layout.Record, &key), []byte("damaged"))

		x := indexOn("", "a")
		define(t, n, x)
		time.Sleep(time.Second)
		req := entriesOf(x, coord.ByName, 10)
		for _, req.SkipsLocks = range []bool{false, true} {
			page := must.Value(ask(t, n, req))(t)
			if !slices.Equal(page.Opaque, []coord.OpaqueKey{{Position: key, Timestamp: 1}}) {
				t.Errorf("with SkipsLocks %t, the opaque keys are %v", req.SkipsLocks, page.Opaque)
			}
		}
	})
}

// stripSettled strips one batch of indexed values, as if their keys had been read, and reports whether more are due.
func stripSettled(t *testing.T, n *Node, before int64) (more bool) {
	req := coord.StripRequest{Before: before}
	for _, v := range must.Value(ask(t, n, req))(t).Unsettled {
		req.Settled = append(req.Settled, v.Sum)
	}
	return must.Value(ask(t, n, req))(t).More
}

func TestArraysDivideABatch(t *testing.T) {
	withIndex(t, indexOn("", "a[]"), func(t *testing.T, n *Node) {
		const commits = 4
		keys := numbers(commits * maxCommitEntries / term.MaxElements)
		v := testVersion(1, document("a", numbers(2), 0))
		v.Expires = 2
		applyAll(t, n, "t", keys, func(int) coord.Version { return v })
		if got := n.Stats().Commits; got < commits {
			t.Errorf("the writes took %d commits, want %d", got, commits)
		}

		steps := 1
		for stripSettled(t, n, 3) {
			steps++
		}
		if left := n.secondary.Bytes("t"); steps != commits || left != 0 {
			t.Errorf("stripping took %d steps and left %d bytes, want %d and none", steps, left, commits)
		}
	})
}

func TestLargeValueIsParsedBeforeTheCriticalSection(t *testing.T) {
	withIndex(t, indexOn("", "a"), func(t *testing.T, n *Node) {
		release := make(chan error)
		holdCommitter(n, release)
		call := &coord.Call{Kind: coord.CallApply, Intent: coord.IntentWrite, Keyspace: "t", Key: "k"}
		call.Version = testVersion(1, document("a", 1, coord.MaxValueBytes-100))
		done := submit(n, call)
		synctest.Wait()
		if parsedOf(call) == nil {
			t.Error("the value waits for the committer unparsed")
		}

		close(release)
		must.Succeed(t, (<-done).Err)
		awaitBuilds(t, n)
	})
}

func TestEntriesCountForTheSizeOfTheirKeyspace(t *testing.T) {
	x := indexOn("", "a[]")
	withIndex(t, x, func(t *testing.T, n *Node) {
		value := document("a", numbers(100), 0)
		wantSize := func(when string, entries int64) {
			sizes := must.Value(ask(t, n, coord.SizesRequest{Keyspaces: []string{"t"}}))(t)
			if want := int64(len("k")+len(value)) + entries; sizes[0].Live != want {
				t.Errorf("%s: %d bytes, want %d", when, sizes[0].Live, want)
			}
		}
		entries := new(term.Document).EntriesIn([]*coord.Index{&x}, "k", value)[0].Bytes("k")

		mustApply(t, n, "k", testVersion(1, value))
		wantSize("after the write", entries)
		n = reopen(t, n)
		awaitBuilds(t, n)
		wantSize("after a restart", entries)
		define(t, n)
		wantSize("without the index", 0)
	})
}

func TestFinishedJobsAndFormerLocksCostAQueryNothing(t *testing.T) {
	x := indexOn("", "a")
	withIndex(t, x, func(t *testing.T, n *Node) {
		const jobs = 1000
		all := numbers(jobs)
		applyAll(t, n, "t", all, func(i int) coord.Version { return locked(numbered(i)) })
		applyAll(t, n, "t", all, func(int) coord.Version { return deletion(2) })
		mustApply(t, n, "waiting", numbered(jobs/2))

		stepsOfQuery := func(order coord.Order) uint64 {
			db := &observedReader{Reader: n.db}
			rows := must.Value(n.secondary.Open(db, new(entriesOf(x, order, 10))))(t)
			defer rows.Close(0)
			err := rows.OpaqueKeys(new(coord.ScanPage))
			must.Succeed(t, cmp.Or(err, rows.Entries(ignoreEntry)))
			return db.it.Stats().InternalStats.PointCount
		}
		first := stepsOfQuery(coord.ByName)
		for _, order := range []coord.Order{coord.ByName, coord.ByNameReversed} {
			if again := stepsOfQuery(order); first < 2*jobs || again > 2 {
				t.Errorf("the first query has taken %d steps, and a later one %d", first, again)
			}
		}
	})
}

func ignoreEntry(coord.Position, []byte) (more bool, _ error) { return true, nil }

func TestGapHidesNoEntryThatCameDuringItsWalk(t *testing.T) {
	x := indexOn("", "a")
	withIndex(t, x, func(t *testing.T, n *Node) {
		applyAll(t, n, "t", numbers(100), numbered)
		applyAll(t, n, "t", numbers(100), func(int) coord.Version { return deletion(2) })
		req := entriesOf(x, coord.ByName, 10)

		rows := must.Value(n.secondary.Open(n.db, &req))(t)
		mustApply(t, n, "during", numbered(30))
		must.Succeed(t, rows.Entries(ignoreEntry))
		rows.Close(0)
		mustApply(t, n, "after", numbered(60))

		if got := indexedKeys(t, n, req); !slices.Equal(got, []string{"during", "after"}) {
			t.Errorf("the query finds %q", got)
		}
	})
}

func TestQueriesBetweenWritesSeeEveryEntry(t *testing.T) {
	x := indexOn("", "a")
	withIndex(t, x, func(t *testing.T, n *Node) {
		r := rand.New(rand.NewPCG(3, 4))
		values := map[string]int{}
		for step := range int64(3000) {
			key := userKey(r.IntN(8))
			values[key] = r.IntN(500)
			mustApply(t, n, key, testVersion(step+1, document("a", values[key], 0)))
			if r.IntN(20) > 0 {
				continue
			}

			want := slices.SortedFunc(maps.Keys(values), func(a, b string) int {
				return cmp.Or(values[a]-values[b], cmp.Compare(a, b))
			})
			req := entriesOf(x, coord.ByName, 1+r.IntN(len(want)))
			if r.IntN(2) == 0 {
				req.Order = coord.ByNameReversed
				slices.Reverse(want)
			}
			if got := indexedKeys(t, n, req); !slices.Equal(got, want[:req.Limit]) {
				t.Fatalf("step %d: got %q, want %q", step, got, want[:req.Limit])
			}
		}
	})
}

func TestNoFileKeepsADeletedTerm(t *testing.T) {
	for name, erase := range map[string]func(*erasingNode){
		"compact":  func(n *erasingNode) { n.compact() },
		"deadline": func(n *erasingNode) { n.skip(coord.DefaultErasureDeadline) },
		"dropped index": func(n *erasingNode) {
			define(n.t, n.Node)
			n.settle()
			n.compact()
		},
	} {
		t.Run(name, func(t *testing.T) {
			withErasingNode(t, func(n *erasingNode) {
				define(n.t, n.Node, indexOn("", "a"))
				awaitBuilds(n.t, n.Node)
				n.sink()
				for i := range byte(50) { // With few tables, Pebble would soon replace its manifests unasked.
					storeRaw(n.t, n.Node, []byte{'a', i}, nil)
					n.check(n.db.Compact(n.t.Context(), []byte{'a', i}, []byte{'a', i, 0}, false))
				}

				var terms [][]byte
				for i := range int64(6) {
					text := cryptorand.Text() + cryptorand.Text() + cryptorand.Text()
					terms = append(terms, []byte(text))
					// With equal sizes, no row follows the entry, which so becomes the last key of a table.
					mustApply(n.t, n.Node, "k", testVersion(i+1, document("a", text, int(i/4)*inlineBytes)))
					n.check(n.db.Flush())
				}
				n.wantReadable(terms[5:], 1)

				mustApply(n.t, n.Node, "k", deletion(10))
				time.Sleep(time.Second)
				settled := n.settle()
				erase(n)
				n.wantErased(settled, true)
				n.wantReadable(terms, 0)
			})
		})
	}
}
