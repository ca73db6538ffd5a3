package cluster_test

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/coord/guard"
	"github.com/pairdb/coordinator/coord/headcodec"
	"github.com/pairdb/coordinator/ops/test/cluster"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry/admin"
)

func setFrozen(c *cluster.Cluster, frozen bool) {
	_, err := c.Engine().Tenants.SetTenant(c.Context(), cluster.Tenant, coord.SettingsChange{Frozen: &frozen})
	c.Must(err)
}

// writeEachWay sends a write, an update and a transaction for a key, and returns their errors in that order.
// id distinguishes their idempotency keys, or is empty for none.
func writeEachWay(c *cluster.Cluster, e *engine.Coordinator, key, id string) []error {
	named := func(way string) string {
		if id == "" {
			return ""
		}
		return way + id
	}
	encode := func(any) []byte { return []byte{0} }
	decode := func([]byte) (any, error) { return nil, nil }

	_, written := e.KV.Write(c.Context(), coord.Free{}, coord.WriteRequest{
		Tenant: cluster.Tenant, Key: key, Value: []byte("write"), IdempotencyKey: named("write"),
	})
	_, updated := e.Writes.Update(c.Context(), coord.Free{}, coord.UpdateRequest{
		Tenant: cluster.Tenant, Key: key, IdempotencyKey: named("update"), Encode: encode, Decode: decode,
		Update: func(coord.State, time.Time) (coord.Mutation, any) {
			return coord.Mutation{Kind: coord.MutationSet, Value: []byte("update")}, nil
		},
	})
	req := cluster.Transaction(nil, []string{key}, func(cluster.Values) cluster.Values {
		return cluster.Values{key: "transaction"}
	})
	req.IdempotencyKey = named("transaction")
	req.Encode = encode
	req.Decode = decode
	_, committed := e.Transactions.Transact(c.Context(), coord.Free{}, req)
	return []error{written, updated, committed}
}

func expectRefusals(c *cluster.Cluster, errs []error, want error, outcome coord.Outcome) {
	for i, err := range errs {
		failed, ok := errors.AsType[*coord.WriteError](err)
		if !ok || !errors.Is(err, want) || failed.Outcome != outcome {
			c.Fatalf("request %d: got %v, want %v and %v", i, err, want, outcome)
		}
	}
}

// The coordinator reaches a quorum of a key's replicas, but neither a majority of the nodes nor the metadata store.
var freezeStopsCutOffCoordinator = scenario{cluster.Config{Nodes: 5}, func(c *cluster.Cluster) {
	co := c.Coordinators[1]
	c.Must(errors.Join(writeEachWay(c, co.Engine(), "k", "")...))
	c.AwaitUnlocked()
	replicas := slices.DeleteFunc(slices.Clone(c.Nodes()), func(n *cluster.Node) bool {
		return n.Head("k").Timestamp == 0
	})
	co.Metadata.Set(cluster.Silent)
	for _, n := range c.Nodes() {
		if slices.Contains(replicas[:2], n) {
			c.Coordinators[0].Route(n).Set(cluster.Silent) // The node must not tell of the freeze.
		} else {
			co.Route(n).Set(cluster.Silent)
		}
	}

	setFrozen(c, true)
	expectRefusals(c, writeEachWay(c, co.Engine(), "k", ""), coord.ErrNoQuorum, coord.NotApplied)
	_, err := co.Engine().Locks.Read(c.Context(), coord.Free{},
		coord.ReadRequest{Tenant: cluster.Tenant, Key: "k"})
	expectError(c, "a read", err, coord.ErrNoQuorum)
	_, err = co.Engine().Transactions.Transact(c.Context(), coord.Free{},
		cluster.Transaction([]string{"k"}, nil, noChanges))
	expectError(c, "a transaction that only reads", err, coord.ErrNoQuorum)
}}

func noChanges(cluster.Values) cluster.Values { return nil }

func TestCluster_FreezeStopsCutOffCoordinator(t *testing.T) { freezeStopsCutOffCoordinator.run(t) }

func TestCluster_FreezeReachesCoordinatorWithoutStore(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		co := c.Coordinators[1]
		co.Metadata.Set(cluster.Silent)
		for range 2 {
			c.Must(errors.Join(writeEachWay(c, co.Engine(), "k", "")...))
			setFrozen(c, true)
			expectRefusals(c, writeEachWay(c, co.Engine(), "k", ""), coord.ErrTenantFrozen, coord.NotApplied)
			setFrozen(c, false)
		}
	}}.run(t)
}

func TestCluster_RepeatedFreezeWaitsForWritesInProgress(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		co := c.Coordinators[1]
		c.Must(errors.Join(writeEachWay(c, co.Engine(), "other", "")...))
		for _, n := range c.Nodes() {
			co.Route(n).SetRoundTrip(2 * time.Second)
		}
		var ended atomic.Bool
		go func() {
			defer ended.Store(true)
			_, _ = co.Engine().KV.Write(c.Context(), coord.Free{}, coord.WriteRequest{Tenant: cluster.Tenant, Key: "k"})
		}()

		// Nobody waits for the first freeze.
		_, err := c.Engine().Cluster.Catalog().SetTenant(c.Context(), cluster.Tenant,
			coord.SettingsChange{Frozen: new(true)})
		c.Must(err)
		setFrozen(c, true)
		expect(c, "the write has ended", ended.Load(), true)
	}}.run(t)
}

func TestCluster_ClosingWaitsForWritesInProgress(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		co := c.Coordinators[1]
		c.Must(errors.Join(writeEachWay(c, co.Engine(), "other", "")...))
		for _, n := range c.Nodes() {
			co.Route(n).SetRoundTrip(2 * time.Second)
		}
		write := func() error {
			ctx := guard.With(c.Context(), guard.Open{})
			_, err := co.Engine().KV.Write(ctx, coord.Free{}, coord.WriteRequest{Tenant: cluster.Tenant, Key: "k"})
			return err
		}
		var ended atomic.Bool
		go func() {
			defer ended.Store(true)
			_ = write()
		}()

		closing := coord.SettingsChange{StateChange: coord.StateChange{Closed: new(true)}}
		_, err := c.Engine().Tenants.SetTenant(c.Context(), cluster.Tenant, closing)
		c.Must(err)
		expect(c, "the write has ended", ended.Load(), true)
		expectRefusals(c, []error{write()}, coord.ErrTenantClosed, coord.NotApplied)
	}}.run(t)
}

func TestCluster_FreezeKeepsResultsAndRecordsNoRefusal(t *testing.T) {
	for name, config := range map[string]cluster.Config{"badger": {}, "cluster": {ClusterStore: true}} {
		t.Run(name, scenario{config, func(c *cluster.Cluster) {
			e := c.Engine()
			c.Must(errors.Join(writeEachWay(c, e, "k", "old")...))
			setFrozen(c, true)
			before := c.Node("n1").Head("k").Timestamp

			c.Must(errors.Join(writeEachWay(c, e, "k", "old")...))
			expectRefusals(c, writeEachWay(c, e, "k", "new"), coord.ErrTenantFrozen, coord.NotApplied)
			setFrozen(c, false)
			expect(c, "the key's timestamp", c.Node("n1").Head("k").Timestamp, before)
			c.Must(errors.Join(writeEachWay(c, e, "k", "new")...))
		}}.runOnBothPaths)
	}
}

// storesNothing is a node that rejects every version, except for the idempotency record of a plain write.
type storesNothing struct{ coord.Replica }

func (n storesNothing) Do(call *coord.Call) {
	isRecord := strings.Contains(call.Key, coord.RequestPrefix) && call.Version.Lock == nil
	if (call.Kind == coord.CallApply && !isRecord) || call.Kind == coord.CallAcceptKeys {
		call.Finish(coord.ErrDiskFull)
		return
	}
	n.Replica.Do(call)
}

func TestCluster_FreezeLeavesUnfinishedRecordInDoubt(t *testing.T) {
	config := cluster.Config{Options: func(o *engine.Options) { o.WriteTimeout = time.Second }}
	scenario{config, func(c *cluster.Cluster) {
		for _, n := range c.Nodes() {
			n.Intercept(storesNothing{n.Store()})
		}
		writeEachWay(c, c.Coordinators[1].Engine(), "k", "id")
		c.Coordinators[1].Crash() // Its hints would finish the write.
		time.Sleep(time.Second)   // Two refusals end a request, and the third node must refuse its message too.
		for _, n := range c.Nodes() {
			n.Intercept(n.Store())
		}

		setFrozen(c, true)
		retries := writeEachWay(c, c.Engine(), "k", "id")
		expectRefusals(c, retries[:1], coord.ErrTenantFrozen, coord.InDoubt)
		expectRefusals(c, retries[1:2], coord.ErrTenantFrozen, coord.NotApplied) // A transaction knows its fate.
		setFrozen(c, false)
		expect(c, "the value", c.Get("k"), "")
	}}.runOnBothPaths(t)
}

// A write has reached only n1. A conditional change has then passed over it on n2 and n3, and a failed write has
// replaced that change on n2. So n1 and n2 each look as if the first write had taken effect.
func TestCluster_FreezeConfirmsNoRetryThatWasPassedOver(t *testing.T) {
	config := cluster.Config{Latency: time.Millisecond, Options: withoutHealing}
	scenario{config, func(c *cluster.Cluster) {
		n1 := c.Node("n1")
		n2 := c.Node("n2")
		n3 := c.Node("n3")
		req := coord.WriteRequest{Tenant: cluster.Tenant, Key: "k", Value: []byte("lost"), IdempotencyKey: "id"}
		n2.Intercept(storesNothing{n2.Store()})
		n3.Intercept(storesNothing{n3.Store()})
		_, err := c.Coordinators[1].Engine().KV.Write(c.Context(), coord.Free{}, req)
		expectOutcome(c, err, coord.InDoubt)
		c.Coordinators[1].Crash() // Its hints would finish the write.
		time.Sleep(time.Second)
		n2.Intercept(n2.Store())
		n3.Intercept(n3.Store())

		n1.SetReach(cluster.Rejected)
		_, err = c.Engine().Writes.Update(c.Context(), coord.Free{}, coord.UpdateRequest{
			Tenant: cluster.Tenant, Key: "k", Update: func(coord.State, time.Time) (coord.Mutation, any) {
				return coord.Mutation{Kind: coord.MutationSet, Value: []byte("created")}, nil
			},
		})
		c.Must(err)
		setFrozen(c, true)
		c.Coordinators[0].Crash() // Its hint would give n1 the change.
		c.Coordinators[0].Start()
		writeOnlyTo(c, n2, "k", "failed")

		n1.SetReach(cluster.Up)
		_, err = c.Engine().KV.Write(c.Context(), coord.Free{}, req)
		expectRefusals(c, []error{err}, coord.ErrTenantFrozen, coord.InDoubt)
	}}.run(t)
}

func TestCluster_FreezeOutlastsOlderMetadata(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		dump := c.DumpMetadata()
		setFrozen(c, true)
		c.RevertMetadata(dump)
		c.Until("the store has the freeze again", func() bool {
			tenant, err := c.Metadata.Tenant(c.Context(), cluster.Tenant)
			return err == nil && tenant.Frozen
		})
	}}.run(t)
}

// The coordinator misses the freeze entirely, as in a pause, and then finds a store from before the freeze.
func TestCluster_FreezeStopsReturningCoordinatorWithOlderMetadata(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		co := c.Coordinators[1]
		c.Must(errors.Join(writeEachWay(c, co.Engine(), "k", "")...))
		c.AwaitUnlocked()
		dump := c.DumpMetadata()
		for _, n := range c.Nodes() {
			co.Route(n).Set(cluster.Silent)
		}

		setFrozen(c, true)
		c.RevertMetadata(dump)
		for _, n := range c.Nodes() {
			co.Route(n).Set(cluster.Up)
		}
		expectRefusals(c, writeEachWay(c, co.Engine(), "k", ""), coord.ErrTenantFrozen, coord.NotApplied)
	}}.run(t)
}

// Polls give up before such nodes respond, so the writes themselves must renew the contact.
func TestCluster_SlowNodesConfirmThatATenantIsNotFrozen(t *testing.T) {
	scenario{cluster.Config{Coordinators: 1}, func(c *cluster.Cluster) {
		c.Must(errors.Join(writeEachWay(c, c.Engine(), "k", "")...))
		for _, n := range c.Nodes() {
			c.Coordinators[0].Route(n).SetRoundTrip(1200 * time.Millisecond)
		}
		for i := range 12 {
			_, err := c.Engine().KV.Write(c.Context(), coord.Free{},
				coord.WriteRequest{Tenant: cluster.Tenant, Key: fmt.Sprint(i)})
			c.Must(err)
		}
	}}.run(t)
}

// swallowsCatalog is a wrapper for Intercept. Until a time, calls for the catalog are lost, and their connection is
// never reset.
type swallowsCatalog struct {
	coord.Replica
	until time.Time
}

func (n swallowsCatalog) Ask(ctx context.Context, h coord.Header, req coord.NodeRequest) (any, error) {
	switch req.(type) {
	case coord.CatalogRequest, coord.CatalogSummaryRequest:
		if time.Now().Before(n.until) {
			<-ctx.Done()
			return nil, coord.ErrReplicaUnavailable
		}
	}
	return n.Replica.Ask(ctx, h, req)
}

// A write after a cut may join a check that began during the cut, and is about to fail.
func TestCluster_FreezeCheckOutlastsACut(t *testing.T) {
	scenario{cluster.Config{Coordinators: 1}, func(c *cluster.Cluster) {
		c.Put("k", "v")
		for round := range 5 {
			healed := time.Now().Add(8*time.Second + time.Duration(round)*500*time.Millisecond)
			for _, n := range c.Nodes() {
				n.Intercept(swallowsCatalog{n.Store(), healed})
			}

			var writes sync.WaitGroup
			for ; time.Since(healed) < 300*time.Millisecond; time.Sleep(100 * time.Millisecond) {
				afterCut := time.Now().After(healed)
				writes.Go(func() {
					_, err := c.Engine().KV.Write(c.Context(), coord.Free{},
						coord.WriteRequest{Tenant: cluster.Tenant, Key: "k"})
					if afterCut && err != nil {
						c.Errorf("a write after the cut: %v", err)
					}
				})
			}
			writes.Wait()
		}
	}}.run(t)
}

func TestCluster_FreezeCheckWaitsForRestartingNodes(t *testing.T) {
	scenario{cluster.Config{Coordinators: 1}, func(c *cluster.Cluster) {
		c.Put("k", "v")
		reachOnly(c, nil, cluster.Rejected)
		time.Sleep(10 * time.Second)
		time.AfterFunc(300*time.Millisecond, c.Reconnect)
		c.Put("k", "v")
	}}.run(t)
}

func TestBackup_FreezeLetsRestoreWrite(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		setFrozen(c, true)
		head := coord.Head{
			Timestamp: time.Now().UnixNano(), Writer: coord.Writer{ID: "old"}, Clock: coord.Clock{}.With("old", 1, 1),
		}
		_, err := c.Engine().Backups.Import(c.Context(), cluster.Tenant, []coord.KeyVersion{
			{Key: "decided", Version: coord.Version{Head: head, Value: []byte("a")}},
			{Key: "undecided", Version: coord.Version{Head: head, Value: []byte("b")}, Undecided: true},
		})
		c.Must(err)
		expect(c, "the values", c.Get("decided")+c.Get("undecided"), "ab")
	}}.run(t)
}

func TestBackup_FreezeAndUndoUnderTransfers(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		ctx := c.Context()
		e := c.Engine()
		accounts := c.Fill("account", 6, "100")
		var commits atomic.Int64
		for i, from := range accounts {
			transfer := cluster.Transfer(from, accounts[(i+1)%len(accounts)], 1<<(5*i))
			c.Client(200*time.Millisecond, func() {
				_, err := c.Coordinators[i%2].Engine().Transactions.Transact(ctx, coord.Free{}, transfer)
				if err == nil {
					commits.Add(1)
				}
			})
		}
		defer c.Stop()
		awaitTransfers := func() {
			want := commits.Load() + 20
			c.Until("transfers commit", func() bool { return commits.Load() >= want })
		}
		backUp := func() *cluster.Backup {
			b, err := cluster.TakeBackup(ctx, e, nil)
			c.Must(err)
			return b
		}

		awaitTransfers()
		first := backUp()
		awaitTransfers()
		setFrozen(c, true)
		acknowledged := commits.Load()
		second := backUp()
		expect(c, "the backups are equal", maps.Equal(first.Values(), second.Values()), false)

		req := &pb.UndoChangesRequest{TenantId: cluster.Tenant, Keyspace: cluster.Tenant}
		for _, key := range accounts {
			from, to := first.Versions[key], second.Versions[key]
			sum := sha256.Sum256(to.Value)
			req.Changes = append(req.Changes, &pb.UndoChange{
				Key: key, FromHead: headcodec.AppendHead(nil, &from.Head), FromValue: from.Value,
				ToHead: headcodec.AppendHead(nil, &to.Head), ToUndecided: second.Undecided[key], ToSha256: sum[:],
			})
		}
		service := admin.New(nil, func() *admin.Engine {
			return &admin.Engine{StartUpdate: e.Writes.StartUpdate}
		})
		_, err := service.UndoChanges(ctx, req)
		c.Must(err)

		expect(c, "the accounts", fmt.Sprint(backUp().Values()), fmt.Sprint(first.Values()))
		expect(c, "the commits", commits.Load(), acknowledged)
	}}.runOnBothPaths(t)
}
