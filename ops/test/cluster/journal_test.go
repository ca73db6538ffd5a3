package cluster_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/tier"
	"github.com/pairdb/coordinator/ring"
)

// bulkLoad waits for the calls of loadKeys.
type bulkLoad struct {
	sync.WaitGroup
	cluster *cluster.Cluster
}

func (l *bulkLoad) Done(call *coord.Call) {
	expectError(l.cluster, "load "+call.Key, call.Err, nil)
	l.WaitGroup.Done()
}

// loadKeys gives some nodes new random values for the keys with the numbers from first up to end.
func loadKeys(c *cluster.Cluster, first, end, size int, nodes ...*cluster.Node) {
	load := &bulkLoad{cluster: c}
	head := coord.Head{Timestamp: time.Now().UnixNano(), Writer: coord.Writer{ID: "elsewhere", Incarnation: 1}}
	for i := first; i < end; i++ {
		key := fmt.Sprint("loaded", i)
		value := make([]byte, size)
		_, _ = rand.Read(value) // It never fails.
		for _, n := range nodes {
			load.Add(1)
			n.Store().Do(&coord.Call{
				Kind: coord.CallApply, Intent: coord.IntentWrite, Keyspace: cluster.Tenant, Key: key,
				Token: c.Token(key), Version: coord.Version{Head: head, Value: value},
				Caller: load,
			})
		}
		if i%500 == 0 {
			load.Wait()
		}
	}
	load.Wait()
	time.Sleep(time.Second) // Virtual time advances only when the nodes' background work has settled.
}

func repairEverything(c *cluster.Cluster) (last coord.RepairProgress) {
	req := coord.RepairRequest{Span: ring.Everything()}
	c.Must(c.Engine().Repairs.Repair(c.Context(), req, func(p coord.RepairProgress) { last = p }))
	return last
}

func TestBackup_BackupsAndRepairsReadWhatHasChanged(t *testing.T) {
	tier.Long(t)
	const keys = 16_000
	const size = 1 << 10
	config := cluster.Config{
		Coordinators: 1, Latency: time.Millisecond, KeyCacheBytes: 256 << 10, ScrubPeriod: 10_000 * time.Hour,
		Options: func(o *engine.Options) {
			withoutAntiEntropy(o)
			o.TombstoneGrace = 1000 * time.Hour
		},
	}
	scenario{config, func(c *cluster.Cluster) {
		nodes := c.Nodes()
		// Memtables have random sizes, so any write can start a compaction, which reads what it writes.
		readBytes := func(n *cluster.Node) int64 { return n.TableBytesRead() - n.TableBytesWritten() }
		readsAtMost := func(what string, percent float64, work func()) {
			var before []int64
			for _, n := range nodes {
				before = append(before, readBytes(n))
			}
			work()
			for i, n := range nodes {
				read := 100 * float64(readBytes(n)-before[i]) / (keys * size)
				t.Logf("%s: %s has read %.1f %% of its values", what, n.ID, read)
				expect(c, what+" is within its limit on "+n.ID, read <= percent, true)
			}
		}
		missOnePercent := func() {
			nodes[2].Crash()
			loadKeys(c, 0, keys/100, size, nodes[:2]...)
			nodes[2].Start()
			// Later writes push the missed values out of memory, and are newer in the journals.
			loadKeys(c, keys-1200, keys, size, nodes...)
			time.Sleep(5 * time.Second)
		}
		c.LeaseHolder()
		time.Sleep(2 * time.Second) // A new holder of the lease begins with a round of anti-entropy.
		loadKeys(c, 0, keys, size, nodes...)

		missOnePercent()
		readsAtMost("a repair", 15, func() { expect(c, "repaired keys", repairEverything(c).Keys, keys/100) })

		missOnePercent()
		readsAtMost("a repair of dirty ranges", 15, func() {
			var dirty []uint16
			for i := range keys / 100 {
				dirty = append(dirty, coord.RangeOf(plainToken(cluster.Tenant, fmt.Sprint("loaded", i))))
			}
			slices.Sort(dirty)
			c.Must(c.Metadata.MarkDirty(c.Context(), "n3", slices.Compact(dirty)))
			c.Until("n3 has caught up", func() bool { return keysRepaired(c.Engine()) == 2*keys/100 })
		})
		expect(c, "ranges that still differ", repairEverything(c).Differed, 0)

		full := takeBackup(c, nil)
		loadKeys(c, 0, keys/1000, size, nodes...)
		readsAtMost("a backup", 2, func() { expect(c, "exported keys", takeBackup(c, full).Exported, keys/1000) })
	}}.run(t)
}

// withoutJournal scans like a node that rebuilds its index by keyspace.
type withoutJournal struct{ coord.Replica }

func (r withoutJournal) Ask(ctx context.Context, h coord.Header, req coord.NodeRequest) (any, error) {
	switch req := req.(type) {
	case coord.JournalRequest:
		return nil, coord.ErrIndexIncomplete
	case coord.ScanRequest:
		req.Tokens = nil
		return r.Replica.Ask(ctx, h, req)
	}
	return r.Replica.Ask(ctx, h, req)
}

// crowdedJournal is a node whose journal does not fit into one response, unless the span is narrow.
type crowdedJournal struct{ coord.Replica }

func (r crowdedJournal) Ask(ctx context.Context, h coord.Header, req coord.NodeRequest) (any, error) {
	if req, ok := req.(coord.JournalRequest); ok && req.Span.Last-req.Span.First > 1<<60 {
		return make([]coord.JournalEntry, req.Limit), nil
	}
	return r.Replica.Ask(ctx, h, req)
}

func TestRepair_DoesNotDependOnJournals(t *testing.T) {
	for name, spoil := range map[string]func(*cluster.Node){
		"restarted": (*cluster.Node).Restart,
		"unindexed": func(n *cluster.Node) { n.Intercept(withoutJournal{n.Store()}) },
		"crowded":   func(n *cluster.Node) { n.Intercept(crowdedJournal{n.Store()}) },
	} {
		t.Run(name, scenario{cluster.Config{VirtualNodes: 1, Options: withoutHealing}, func(c *cluster.Cluster) {
			peers := c.Nodes()[:2]
			loadKeys(c, 0, 2000, 1, c.Nodes()...)
			loadKeys(c, 0, 10, 1, peers...)
			for _, n := range peers {
				spoil(n)
			}
			loadKeys(c, 10, 20, 1, peers...)
			c.Heal()
			repairEverything(c)
			expect(c, "repaired keys", total(c, keysRepaired), 20)
		}}.run)
	}
}

func TestRepair_LimitsItsReads(t *testing.T) {
	options := func(o *engine.Options) {
		withoutHealing(o)
		o.CopyRate = 10 << 10
	}
	scenario{cluster.Config{VirtualNodes: 1, Options: options}, func(c *cluster.Cluster) {
		loadKeys(c, 0, 200, 1<<10, c.Nodes()...)
		loadKeys(c, 0, 10, 1, c.Nodes()[:2]...)
		c.Node("n3").Intercept(withoutJournal{c.Node("n3").Store()})
		began := c.Now()
		expect(c, "copied bytes", repairEverything(c).Bytes < 1<<10, true)
		expect(c, "the reads were spread over virtual time", c.Now()-began > 10*time.Second, true)
	}}.run(t)
}

// firstSpan is a node that remembers the first span whose checksum it is asked for.
type firstSpan struct {
	coord.Replica
	span atomic.Pointer[ring.Span]
}

func (r *firstSpan) Ask(ctx context.Context, h coord.Header, req coord.NodeRequest) (any, error) {
	if req, ok := req.(coord.ChecksumRequest); ok {
		r.span.CompareAndSwap(nil, &req.Spans[0])
	}
	return r.Replica.Ask(ctx, h, req)
}

func TestRepair_RoundOfRepairContinuesAfterARestart(t *testing.T) {
	options := func(o *engine.Options) { o.RepairInterval = time.Minute }
	scenario{cluster.Config{Coordinators: 1, VirtualNodes: 200, Options: options}, func(c *cluster.Cluster) {
		co := c.LeaseHolder()
		time.Sleep(time.Until(time.Now().Truncate(time.Minute).Add(90 * time.Second)))
		co.Shutdown()
		asked := &firstSpan{Replica: c.Node("n1").Store()}
		c.Node("n1").Intercept(asked)
		co.Start()

		c.Until("the round shows progress", func() bool { return maintenance(co.Engine()).Jobs["repair"] > 0 })
		expect(c, "the round has skipped the first quarter of the ring", asked.span.Load().First > 1<<62, true)
	}}.run(t)
}

// oneReplica leaves no other node that could list what a journal has missed.
var oneReplica = cluster.Config{Nodes: 1, ReplicationFactor: 1, Coordinators: 1, Latency: time.Millisecond}

var chainSurvivesRestart = scenario{oneReplica, func(c *cluster.Cluster) {
	full := takeBackup(c, nil)
	c.Put("k", "v")
	c.Node("n1").Restart()
	c.Heal()
	time.Sleep(10 * time.Second) // The crash has set the node's running time back, which must pass the mark again.
	for range 2 {
		expect(c, "value from before the restart", takeBackup(c, full).Values()["k"], "v")
	}
}}

func TestNode_ChainSurvivesRestart(t *testing.T) { chainSurvivesRestart.run(t) }

var chainSurvivesOverflow = scenario{oneReplica, func(c *cluster.Cluster) {
	const keys = 15_000
	full := takeBackup(c, nil)
	loadKeys(c, 0, keys, 1, c.Nodes()...)
	expect(c, "exported keys", takeBackup(c, full).Exported, keys)
	expect(c, "misses of the journal", c.Node("n1").Store().Stats().Snapshots.JournalMisses, 1)
}}

func TestNode_ChainSurvivesOverflow(t *testing.T) { chainSurvivesOverflow.run(t) }

var chainListsOldLocks = scenario{oneReplica, func(c *cluster.Cluster) {
	c.Put("k", "v")
	item := c.Node("n1").Contents()[0]
	locked := coord.Version{Head: item.Head, Value: []byte("v")}
	locked.Timestamp++
	locked.History = item.Head.Changed(locked.Ballot(), 0)
	locked.Lock = &coord.Lock{Record: "elsewhere/0", Since: coord.Since(locked.Timestamp)}
	callDirectly(c, c.Node("n1"), coord.CallApply, item.Position, locked)

	b := takeBackup(c, nil)
	for range 2 {
		b = takeBackup(c, b)
		expect(c, "the backup is incremental", b.Incremental, true)
		expect(c, "exported keys", b.Exported, 1)
	}
}}

func TestBackup_ChainListsOldLocks(t *testing.T) { chainListsOldLocks.run(t) }
