package pebble

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"io"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/ops/test/support/tier"
	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
)

// erasingNode is a node whose files are searched for values, and whose wall clock can skip days.
type erasingNode struct {
	*Node
	t       *testing.T
	skipped atomic.Int64
}

// withErasingNode runs a test in virtual time.
func withErasingNode(t *testing.T, test func(*erasingNode)) {
	virtualtime.Test(t, func(t *testing.T) {
		n := &erasingNode{t: t}
		wall := func() time.Time { return time.Now().Add(time.Duration(n.skipped.Load())) }
		n.Node = openTestNode(t, NodeOptions{Dir: "/", FS: vfs.NewCrashableMem(), Sync: true, Wall: wall})
		test(n)
	})
}

func (n *erasingNode) check(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(err)
	}
}

// fill gives keys short and long random values, which compression leaves readable.
func (n *erasingNode) fill(keys int, timestamp int64) (values [][]byte) {
	for i := range keys {
		value := make([]byte, []int{64, inlineBytes + 1}[i%2])
		rand.Read(value)
		mustApply(n.t, n.Node, fmt.Sprint(i), testVersion(timestamp, value))
		values = append(values, value)
	}
	return values
}

// sink moves all data to the lowest level.
func (n *erasingNode) sink() { n.check(n.db.Compact(n.t.Context(), []byte{0}, []byte{0xff}, false)) }

func (n *erasingNode) crash() {
	opts := n.opts
	opts.FS = opts.FS.(*vfs.MemFS).CrashClone(vfs.CrashCloneCfg{})
	n.check(n.Close())
	n.Node = openTestNode(n.t, opts)
}

func (n *erasingNode) skip(d time.Duration) {
	n.skipped.Add(int64(d))
	time.Sleep(2 * eraseEvery)
}

// readable counts the values that a file holds.
func (n *erasingNode) readable(values [][]byte) (count int) {
	var all []byte
	for _, name := range must.Value(n.opts.FS.List("/"))(n.t) {
		if f, err := n.opts.FS.Open(name); err == nil { // Pebble may have removed the file.
			all = append(all, must.Value(io.ReadAll(f))(n.t)...)
			n.check(f.Close())
		}
	}
	for _, value := range values {
		if bytes.Contains(all, value[8:24]) || bytes.Contains(all, value[40:56]) { // A log splits some values.
			count++
		}
	}
	return count
}

func (n *erasingNode) wantReadable(values [][]byte, want int) {
	n.t.Helper()
	if got := n.readable(values); got != want {
		n.t.Fatalf("the files hold %d of %d values, want %d", got, len(values), want)
	}
}

func (n *erasingNode) settle() int64 {
	now := n.opts.Wall().UnixNano()
	must.Value(ask(n.t, n, coord.EraseRequest{Settled: now}))(n.t)
	return now
}

func (n *erasingNode) wantErased(before int64, want bool) {
	n.t.Helper()
	if at := must.Value(n.Describe(n.t.Context()))(n.t).ErasedBefore; (at >= before) != want {
		n.t.Fatalf("the node reports the time %d as erased; want it to have reached %d: %t", at, before, want)
	}
}

// compact keeps the node compacting until it is done, or for ten seconds.
func (n *erasingNode) compact() (resp coord.EraseResponse) {
	for range 100 {
		resp = must.Value(ask(n.t, n, coord.EraseRequest{Compact: true}))(n.t)
		if resp.Failure != "" {
			n.t.Fatal(resp.Failure)
		}
		if resp.Left == 0 {
			break
		}
		time.Sleep(100 * time.Millisecond)
	}
	return resp
}

func TestCompactionErasesDeadValues(t *testing.T) {
	const keys = 40
	for name, kill := range map[string]func(*erasingNode){
		"in the log": func(n *erasingNode) { n.fill(keys, 2) },
		"in a log for reuse": func(n *erasingNode) {
			n.fill(keys, 2)
			n.sink()
		},
		"in the lowest level, where a snapshot has kept them": func(n *erasingNode) {
			n.sink()
			snapshot := n.db.NewSnapshot()
			n.fill(keys, 2)
			n.sink()
			n.check(snapshot.Close())
			n.crash()
		},
		"cleared": func(n *erasingNode) {
			n.sink()
			must.Value(ask(n.t, n, coord.ClearRequest{Below: 1 << 60, UUID: "new"}))(n.t)
		},
		"excised": func(n *erasingNode) {
			n.sink()
			cutOut(n.t, n.Node, []byte{layout.Record}, []byte{layout.Value + 1})
		},
	} {
		t.Run(name, func(t *testing.T) {
			withErasingNode(t, func(n *erasingNode) {
				dead := n.fill(keys, 1)
				kill(n)
				mustApply(n.t, n.Node, "alive", testVersion(3, []byte("v")))
				now := n.settle()
				// Later commits may have overwritten the first values of a log that is reused.
				if left := n.readable(dead); left < keys/2 {
					n.t.Fatalf("before the compaction, the files hold only %d of %d values", left, keys)
				}
				n.wantErased(now, false)

				n.compact()
				n.wantReadable(dead, 0)
				n.crash()
				n.wantReadable(dead, 0)
				n.wantErased(now, true)
				if call := read(n.Node, "alive"); string(call.Held.Value) != "v" {
					n.t.Errorf("the live value is %q, error %v", call.Held.Value, call.Err)
				}
			})
		})
	}
}

func TestCompactionWaitsOnlyForOlderReaders(t *testing.T) {
	withErasingNode(t, func(n *erasingNode) {
		dead := n.fill(10, 1)
		n.sink()
		older := n.db.NewSnapshot()
		iterator := must.Value(n.db.NewIter(nil))(n.t)
		diesLater := n.fill(10, 2)
		first := n.settle()
		newer := n.db.NewSnapshot()
		n.fill(10, 3)

		if !n.compact().Waiting {
			n.t.Error("the node does not say that it waits for the older snapshot")
		}
		n.check(older.Close())
		n.compact()
		n.wantErased(first, false)
		n.check(iterator.Close())
		n.compact()
		n.wantErased(first, true)
		n.wantReadable(dead, 0)

		n.check(newer.Close())
		n.wantReadable(diesLater, 10)
		n.wantErased(n.settle(), false)
		n.compact()
		n.wantReadable(diesLater, 0)
	})
}

func TestRunningCompactionDoesNotStartOver(t *testing.T) {
	withErasingNode(t, func(n *erasingNode) {
		left := func(settled int64) int {
			return must.Value(ask(n.t, n, coord.EraseRequest{Compact: true, Settled: settled}))(n.t).Left
		}
		dead := n.fill(10, 1)
		n.fill(10, 2)
		first := n.settle()
		// Like a coordinator, the test keeps asking. The first attempt may meet a snapshot of the node's own audit.
		must.Eventually(n.t, "the compaction ends", func() bool { return left(first) == 0 })
		n.wantReadable(dead, 0)

		n.fill(10, 3)
		second := n.settle()
		if got := left(first); got != 0 {
			n.t.Errorf("a later settled time has added %d segments to a running compaction", got)
		}
		if left(second) == 0 {
			n.t.Error("a later compaction ignores the later deaths")
		}
	})
}

func TestDeadlineOfErasureHoldsAcrossCrashes(t *testing.T) {
	for _, ledgerLost := range []bool{true, false} {
		t.Run(fmt.Sprint("ledger lost: ", ledgerLost), func(t *testing.T) {
			withErasingNode(t, func(n *erasingNode) {
				dead := n.fill(40, 1)
				n.sink()
				alive := n.fill(40, 2)
				if ledgerLost {
					storeRaw(n.t, n.Node, []byte(layout.ErasureKey), nil)
				}
				n.crash()
				now := n.settle()

				n.skip(time.Hour)
				if _, began := n.Stats().Jobs["erase"]; began {
					n.t.Error("the node rewrites files right after its start")
				}
				for day := range 7 {
					if day < 4 {
						n.wantErased(now, false) // The work is spread over the days.
					}
					n.crash()
					n.skip(24 * time.Hour)
				}
				n.wantErased(now, true)
				n.wantReadable(dead, 0)
				n.wantReadable(alive, 40)
			})
		})
	}
}

func TestErasureRewritesOnlyAroundDeadValues(t *testing.T) {
	tier.Long(t)
	withErasingNode(t, func(n *erasingNode) {
		for i := range 200 {
			value := make([]byte, mib/5)
			rand.Read(value)
			mustApply(n.t, n.Node, fmt.Sprint(i), testVersion(1, value))
		}
		n.sink()
		before := n.Stats()

		n.skip(coord.DefaultErasureDeadline)
		n.wantErased(n.settle(), true)
		n.compact()
		if written := n.Stats().TableBytesWritten - before.TableBytesWritten; written != 0 {
			n.t.Errorf("a node without dead values has written %d bytes", written)
		}

		dead := read(n.Node, "7").Held.Value
		mustApply(n.t, n.Node, "7", deletion(2))
		n.skip(coord.DefaultErasureDeadline)
		n.wantReadable([][]byte{dead}, 0)
		if written := n.Stats().TableBytesWritten - before.TableBytesWritten; written > uint64(before.TableBytes/2) {
			n.t.Errorf("one dead value has made the node write %d of %d bytes", written, before.TableBytes)
		}
	})
}

func TestScrubCatchesUpAfterDowntime(t *testing.T) {
	withErasingNode(t, func(n *erasingNode) {
		n.sink()
		n.check(n.Close())
		n.opts.ScrubPeriod = 16 * time.Second
		n.Node = openTestNode(n.t, n.opts)
		time.Sleep(2 * time.Second)
		n.check(n.Close())
		stopped := n.healer.scrubbed.Load() / 1e9 * 1e9 // Only whole seconds are stored.

		time.Sleep(10 * time.Second)
		n.Node = openTestNode(n.t, n.opts)
		time.Sleep(1500 * time.Millisecond)
		if got := (n.healer.scrubbed.Load() - stopped) / 1e9; got != scrubCatchUp {
			n.t.Errorf("the first check ends %d s after the last one, want %d", got, scrubCatchUp)
		}
	})
}
