package pebble

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/pairdb/coordinator/backends/pebble/internal/hashtree"
	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/ops/test/support/tier"
	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
	"github.com/pairdb/coordinator/ring"
)

// withStoredTree runs a test in virtual time, on a node that has written its first checkpoint.
func withStoredTree(t *testing.T, opts NodeOptions, test func(*testing.T, *Node)) {
	virtualtime.Test(t, func(t *testing.T) {
		n := openTestNode(t, opts)
		time.Sleep(time.Second)
		test(t, n)
	})
}

func visitedBlocks(n *Node) int64 {
	cache := n.db.Metrics().BlockCache
	return cache.Hits + cache.Misses
}

// hasRecounted reports whether a node has begun a pass over all records since its start.
func hasRecounted(n *Node) bool {
	_, began := n.jobs.Progress()["audit"]
	return began
}

// offerRing gives a node a topology with a number of members, and returns the ring's ranges.
func offerRing(t *testing.T, n *Node, members int) (spans []ring.Span) {
	topology := coord.Topology{Epoch: coord.NewestClusterVersion.FirstEpoch() + uint64(members)}
	for i := range members {
		topology.Nodes = append(topology.Nodes, coord.StorageNode{ID: fmt.Sprint("n", i), VirtualNodes: 10})
	}
	must.Value(n.Catalog(t.Context(), coord.CatalogRequest{
		TopologyID: coord.TopologyID{Epoch: topology.Epoch}, Topology: must.Value(topology.Encode())(t),
	}))(t)

	placement := must.Value(topology.Ring())(t)
	for _, r := range ring.Ranges(placement, 3, placement, 3) {
		spans = append(spans, r.Span)
	}
	return spans
}

// The tenants need more entries than the grid may have.
func TestChecksumsOfRangesReadNothing(t *testing.T) {
	tier.Long(t)
	withStoredTree(t, NodeOptions{MemoryBytes: MinMemoryBytes}, func(t *testing.T, n *Node) {
		const tenants, keys = 10_000, 25_000
		positions := make([]coord.Position, keys)
		for i := range positions {
			keyspace := fmt.Sprint("t", i%tenants)
			key := userKey(i)
			positions[i] = coord.Position{Token: plainToken(keyspace, key), Keyspace: keyspace, Key: key}
		}
		offerRing(t, n, 99)
		mutate(t, n, coord.CallApply, positions)
		spans := offerRing(t, n, 100)
		must.Succeed(t, n.db.Flush())

		check := func(when string) {
			time.Sleep(time.Second)
			before := visitedBlocks(n)
			var counted int64
			all := must.Value(ask(t, n, coord.ChecksumRequest{Spans: spans}))(t)
			for _, checksum := range slices.Concat(all...) {
				counted += checksum.Keys
			}
			if blocks := visitedBlocks(n) - before; blocks != 0 || counted != keys {
				t.Errorf("%s a restart: %d blocks were visited for %d keys", when, blocks, counted)
			}
		}
		check("before")
		n = reopen(t, n)
		check("after")

		if n.records.cache.Capacity() >= divideMemory(MinMemoryBytes).keyCache {
			t.Error("the key cache has left no memory to the tree")
		}
		must.Succeed(t, n.Audit(t.Context()))
	})
}

func TestCountsSurviveACrash(t *testing.T) {
	disk := vfs.NewCrashableMem()
	withStoredTree(t, NodeOptions{FS: disk, Dir: "/", Sync: true}, func(t *testing.T, n *Node) {
		for i, life := range []time.Duration{time.Second, 4 * time.Second, time.Hour} {
			mustApply(t, n, userKey(i), expiringVersion(1, time.Now().Add(life).UnixNano(), 100))
		}
		time.Sleep(3 * time.Second)
		mustApply(t, n, stampedKey(0), testVersion(1, nil))
		time.Sleep(3 * time.Second) // No commit follows the second expiry.
		must.Succeed(t, n.Audit(t.Context()))
		want := must.Value(ask(t, n, coord.SizesRequest{Keyspaces: []string{"t"}}))(t)

		n = openTestNode(t, NodeOptions{FS: disk.CrashClone(vfs.CrashCloneCfg{}), Dir: "/"})
		measure := coord.SizesRequest{Keyspaces: []string{"t"}}
		if got, err := ask(t, n, measure); !slices.Equal(got, want) || hasRecounted(n) {
			t.Errorf("sizes %+v, error %v, want %+v without a recount", got, err, want)
		}
		if got := n.stamped.keyspaces(); len(got) != 1 {
			t.Errorf("the keyspaces with stamped keys are %q", got)
		}
		must.Succeed(t, n.Audit(t.Context()))
	})
}

func TestStartReadsNoValuesThatCannotStay(t *testing.T) {
	withStoredTree(t, NodeOptions{KeyCacheBytes: 1 << 20}, func(t *testing.T, n *Node) {
		const keys = 2000
		value := make([]byte, 1<<10)
		random := rand.NewChaCha8([32]byte{})
		for i := range keys {
			must.Value(random.Read(value))(t)
			mustApply(t, n, userKey(i), testVersion(1, value))
		}
		must.Succeed(t, n.db.Compact(t.Context(), []byte{0}, []byte{0xff}, false))

		n = reopen(t, n)
		time.Sleep(time.Second)
		const blocksOfValues = keys / 4
		if s := n.Stats(); s.BlockCacheMisses > blocksOfValues*15/100 || s.KeyCache.Complete != 1 {
			t.Errorf("the start has read %d blocks, and the cache is %+v", s.BlockCacheMisses, s.KeyCache)
		}
	})
}

func TestCacheLoadStopsWithoutRoom(t *testing.T) {
	withStoredTree(t, NodeOptions{KeyCacheBytes: 4 << 10}, func(t *testing.T, n *Node) {
		fillKeyspace(t, n, "a", 5000)
		callEach(t, n, coord.CallApply, stampedKey, 0, 10)
		mustApply(t, n, receiptKey(0), testVersion(1, nil))
		mustApply(t, n, userKey(0), testVersion(1, nil))
		n = reopen(t, n)
		time.Sleep(time.Second)

		before := visitedBlocks(n)
		must.Succeed(t, n.cacheLoader.fill(t.Context()))
		if blocks := visitedBlocks(n) - before; blocks > 20 {
			t.Errorf("the load has visited %d blocks", blocks)
		}
		for _, key := range []string{stampedKey(9), receiptKey(0), userKey(0)} {
			if !read(n, key).Held.Exists() {
				t.Errorf("%q seems absent", key)
			}
		}
		if misses := callEach(t, n, coord.CallHead, stampedKey, 10, 20); misses != 0 {
			t.Errorf("%d new stamped keys were looked up on disk", misses)
		}
	})
}

func TestUnusableLogIsReplaced(t *testing.T) {
	for name, spoil := range map[string]func(*testing.T, *Node) *Node{
		"malformed": func(t *testing.T, n *Node) *Node {
			spoilTree(t, n)
			return reopen(t, n)
		},
		"much less memory": func(t *testing.T, n *Node) *Node {
			must.Succeed(t, n.Close())
			return openTestNode(t, NodeOptions{FS: n.opts.FS, MemoryBytes: MinMemoryBytes})
		},
	} {
		withStoredTree(t, NodeOptions{}, func(t *testing.T, n *Node) {
			fillKeyspace(t, n, "t", 10)
			n = spoil(t, n)
			for _, want := range []bool{true, false} {
				time.Sleep(time.Second)
				if totals := n.tree.Totals(); hasRecounted(n) != want || totals.Keys != 10 {
					t.Errorf("%s: totals %+v, recounted %t, want %t", name, totals, hasRecounted(n), want)
				}
				n = reopen(t, n)
			}
		})
	}
}

func TestFailedCountIsRepeatedSoon(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		n := openTestNode(t, NodeOptions{})
		unreadable := layout.AppendKey(nil, layout.Record, &coord.Position{Keyspace: "t", Key: "k"})
		storeRaw(t, n, unreadable, nil)
		spoilTree(t, n)
		n = reopen(t, n)
		time.Sleep(time.Second)
		if n.tree.Totals().Counted {
			t.Fatal("the count has not failed")
		}

		must.Succeed(t, n.db.Delete(unreadable, nil))
		time.Sleep(2 * time.Minute)
		must.Value(ask(t, n, coord.SizesRequest{Keyspaces: []string{"t"}}))(t)
	})
}

func TestAuditCorrectsDifferences(t *testing.T) {
	overwrite := []hashtree.Change{{
		Key:    &coord.Position{Keyspace: "t", Key: "k"},
		Before: new(testVersion(1, nil).Head), After: new(testVersion(2, nil).Head),
	}}
	growth := map[string]coord.Usage{"t": {Live: 1}}

	withStoredTree(t, NodeOptions{}, func(t *testing.T, n *Node) {
		fillKeyspace(t, n, "t", 10)
		for want, spoil := range map[string]func(*layout.Batch){
			"in memory, the checksums": func(*layout.Batch) { n.tree.Apply(overwrite) },
			"in memory, the size":      func(*layout.Batch) { n.tree.MoveCutoff(n.tree.Cutoff(), growth) },
			"in memory, the number":    func(*layout.Batch) { n.records.count.Add(1) },
			"on disk, the checksums":   func(b *layout.Batch) { n.tree.Log(b, overwrite) },
			"on disk, the number":      func(b *layout.Batch) { b.PutNumber(layout.KeyCountKey, 7) },
		} {
			mustCommit(t, n, func(w *writer) { spoil(w.Batch) })
			if err := n.Audit(t.Context()); !errors.Is(err, ErrMiscounted) || !strings.Contains(err.Error(), want) {
				t.Errorf("got error %v, want %q", err, want)
			}
			time.Sleep(time.Second)
			must.Succeed(t, n.Audit(t.Context()))
		}
	})
}

func TestAuditDuringWritesAndExpiries(t *testing.T) {
	withStoredTree(t, NodeOptions{}, func(t *testing.T, n *Node) {
		fillKeyspace(t, n, "t", recordsPerSnapshot+1)
		result := make(chan error, 1)
		go func() { result <- n.Audit(t.Context()) }()
		for i := 0; len(result) == 0; i++ {
			mustApply(t, n, fmt.Sprint("k", i), expiringVersion(2, time.Now().Add(time.Millisecond).UnixNano(), 10))
			time.Sleep(100 * time.Microsecond)
			n.expirer.countExpired(t.Context())
		}
		must.Succeed(t, <-result)
	})
}

func TestAuditContinuesAfterARestart(t *testing.T) {
	var weeks, warnings atomic.Int64
	opts := NodeOptions{
		Wall: func() time.Time { return time.Now().AddDate(0, 0, 7*int(weeks.Load())) },
		Warn: func(string) { warnings.Add(1) },
	}
	withStoredTree(t, opts, func(t *testing.T, n *Node) {
		fillKeyspace(t, n, "t", recordsPerSnapshot*3/2)
		resumesAt := func() uint64 { return must.Value(layout.Number(n.db, layout.AuditResumeKey))(t) }

		// An audit warns of an error that appears during the restart only if it reads that part of the ring.
		for want, token := range []ring.Token{0, ring.Everything().Last} {
			weeks.Add(1)
			n.tree.uncounted.Notify()
			for resumesAt() == 0 {
				if n.auditor.untilDue() > 0 {
					t.Fatal("the audit has ended without recording its progress")
				}
				time.Sleep(100 * time.Microsecond)
			}
			mustCommit(t, n, func(w *writer) {
				n.tree.Log(w.Batch, []hashtree.Change{{
					Key:    &coord.Position{Token: token, Keyspace: "t", Key: "k"},
					Before: new(testVersion(1, nil).Head), After: new(testVersion(2, nil).Head),
				}})
			})

			n = reopen(t, n)
			time.Sleep(time.Second)
			if warnings.Load() != int64(want) || n.auditor.untilDue() == 0 || resumesAt() != 0 {
				t.Fatalf("token %x: %d warnings, want %d and a finished audit", token, warnings.Load(), want)
			}
			if err := n.Audit(t.Context()); errors.Is(err, ErrMiscounted) != (want == 0) {
				t.Fatalf("token %x: a complete audit then returned %v", token, err)
			}
			time.Sleep(time.Second)
		}
	})
}

func TestRestartsNeitherPostponeNorCauseAudits(t *testing.T) {
	const period = 8 * time.Second
	var warnings atomic.Int64
	opts := NodeOptions{ScrubPeriod: period, Warn: func(string) { warnings.Add(1) }}
	withStoredTree(t, opts, func(t *testing.T, n *Node) {
		for range 8 {
			n = reopen(t, n)
			n.records.count.Add(1) // An audit warns of this.
			time.Sleep(period / 4)
		}
		if got := warnings.Load(); got != 2 {
			t.Errorf("%d audits in two periods", got)
		}
	})
}

func TestLargeNodeReadsNoChecksumsWhileItCounts(t *testing.T) {
	tier.Long(t)
	virtualtime.Test(t, func(t *testing.T) {
		n := openTestNode(t, NodeOptions{MemoryBytes: MinMemoryBytes})
		value := make([]byte, inlineBytes)
		random := rand.NewChaCha8([32]byte{})
		for i := range MinMemoryBytes / inlineBytes * 9 / 8 {
			must.Value(random.Read(value))(t)
			mustApply(t, n, fmt.Sprint(i), testVersion(1, value))
		}

		spoilTree(t, n)
		n = reopen(t, n)
		req := coord.ChecksumRequest{Spans: []ring.Span{ring.Everything()}}
		if _, err := ask(t, n, req); !errors.Is(err, coord.ErrReplicaUnavailable) {
			t.Errorf("during the count: got %v, want ErrReplicaUnavailable", err)
		}
		must.Eventually(t, "the keys are counted", func() bool { return n.tree.Totals().Counted })
		must.Value(ask(t, n, req))(t)
	})
}
