package cluster_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/backends/rollback"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/test/cluster"
)

// These scenarios show what the protocol needs from storage nodes and stores.

var writesSurvivePowerLoss = scenario{cluster.Config{}, func(c *cluster.Cluster) {
	keys := c.Fill("k", 5, "v")
	for _, n := range c.Nodes() {
		n.Crash()
	}
	c.Heal()
	expectValues(c, keys, "v")
}}

func TestNode_WritesSurvivePowerLoss(t *testing.T) { writesSurvivePowerLoss.run(t) }

var deleteOutvotesStaleReplica = scenario{cluster.Config{Options: withoutHealing}, func(c *cluster.Cluster) {
	keys := c.Fill("k", 5, "v")
	c.Until("n3 has the values", func() bool { return len(c.Node("n3").Contents()) == len(keys) })
	missWrites(c, c.Node("n3"), len(keys), "")
	c.Node("n3").SetReach(cluster.Up)
	c.Node("n1").SetReach(cluster.Rejected)
	expectValues(c, keys, "")
}}

func TestKV_DeleteOutvotesStaleReplica(t *testing.T) { deleteOutvotesStaleReplica.run(t) }

// A coordinator that has missed a topology change asks the former owner of a key.
var formerOwnerRejectsOldRing = scenario{cluster.Config{Nodes: 1, ReplicationFactor: 1}, func(c *cluster.Cluster) {
	c.Put("k", "old")
	outdated := c.Coordinators[1]
	request := coord.ReadRequest{Tenant: cluster.Tenant, Key: "k"}
	_, err := outdated.Engine().Locks.Read(c.Context(), coord.Free{}, request) // caches the tenant
	c.Must(err)
	outdated.Metadata.Set(cluster.Rejected)
	c.Await(c.Add(c.NewNode()))
	c.Await(c.Remove(c.Node("n1"), coord.Removal{}))
	_, err = c.Coordinators[0].Engine().KV.Write(c.Context(), coord.Free{}, coord.WriteRequest{
		Tenant: cluster.Tenant, Key: "k", Value: []byte("new"),
	})
	c.Must(err)
	found, err := outdated.Engine().Locks.Read(c.Context(), coord.Free{}, request)
	c.Must(err)
	expect(c, "value", string(found.Value), "new")
}}

func TestNode_FormerOwnerRejectsOldRing(t *testing.T) { formerOwnerRejectsOldRing.run(t) }

// received is closed when a storage node has finished a call.
type received chan struct{}

func (r received) Done(*coord.Call) { close(r) }

// A duplicate of a repair arrives after the key's tombstone was collected.
var lateMessageRevivesNothing = scenario{cluster.Config{}, func(c *cluster.Cluster) {
	n := c.Node("n1")
	c.Put("k", "v")
	c.Converge()
	item := n.Contents()[0]
	sent := n.Store().Heartbeat()
	done := make(received)
	c.Put("k", "")
	awaitEmpty(c, c.Nodes()...)
	n.Store().Do(&coord.Call{
		Kind: coord.CallApply, Intent: coord.IntentRepair, Caller: done, Deadline: time.Now().Add(time.Second),
		Keyspace: item.Position.Keyspace, Key: item.Position.Key, Token: item.Position.Token,
		Version: coord.Version{Head: item.Head, Value: []byte("v")}, Incarnation: sent.Incarnation,
		NodeClock: sent.Clock,
	})
	<-done
	expect(c, "keys on n1", len(n.Contents()), 0)
}}

func TestGC_LateMessageRevivesNothing(t *testing.T) { lateMessageRevivesNothing.run(t) }

// A write and the prepare of an update wait for the same commit.
var prepareSeesUnsyncedWrite = scenario{cluster.Config{Nodes: 1, ReplicationFactor: 1}, func(c *cluster.Cluster) {
	e := c.Engine()
	n := c.Node("n1")
	for _, key := range c.Fill("k", 10, "old") {
		var requests sync.WaitGroup
		var errs [3]error
		write := func(i int, key string) {
			requests.Go(func() {
				_, errs[i] = e.KV.Write(c.Context(), coord.Free{}, coord.WriteRequest{
					Tenant: cluster.Tenant, Key: key, Value: []byte("new"),
				})
			})
			time.Sleep(10 * time.Millisecond)
		}
		n.StallDisk()
		write(0, "other") // occupies the disk
		write(1, key)
		requests.Go(func() {
			_, errs[2] = e.Writes.Update(c.Context(), coord.Free{}, coord.UpdateRequest{
				Tenant: cluster.Tenant, Key: key, NeedsValue: true,
				Update: func(found coord.State, _ time.Time) (coord.Mutation, any) {
					return coord.Mutation{Kind: coord.MutationSet, Value: fmt.Appendf(nil, "%s+", found.Value)}, nil
				},
			})
		})
		time.Sleep(5 * time.Millisecond)
		n.ResumeDisk()
		requests.Wait()
		if got := c.Get(key); errs[1] == nil && got != "new" && got != "new+" {
			c.Errorf("%s is %q after the write was acknowledged; errors: %v", key, got, errs)
		}
	}
}}

func TestNode_PrepareSeesUnsyncedWrite(t *testing.T) { prepareSeesUnsyncedWrite.run(t) }

// slowAssignment delays the step that assigns a version.
type slowAssignment struct {
	coord.Idempotency
	delay time.Duration
}

func (s slowAssignment) AssignVersion(
	ctx context.Context, key coord.IdempotentRequest, fp coord.Fingerprint, attempt coord.AttemptID, version coord.Head,
	response []byte,
) (coord.IdempotencyRecord, error) {
	if key.Key == "k" { // The lookups of the store's name use this method too.
		time.Sleep(s.delay)
	}
	return s.Idempotency.AssignVersion(ctx, key, fp, attempt, version, response)
}

// The reservation of c1 ends within a second, and c2 reserves the idempotency key for another
// value after 2.9 s. The assignment of c1 arrives after 3 s, before that of c2.
var lateAssignmentIsIgnored = scenario{cluster.Config{BeforeUpgrade: true, Options: func(o *engine.Options) {
	delays := map[string]time.Duration{"c1": 3 * time.Second, "c2": time.Second}
	o.Idempotency = slowAssignment{o.Idempotency, delays[o.Identity.Writer.ID]}
}}, func(c *cluster.Cluster) {
	write := func(e *engine.Coordinator, value string) (coord.WriteResult, error) {
		return e.KV.Write(c.Context(), coord.Free{}, coord.WriteRequest{
			Tenant: cluster.Tenant, Key: "k", Value: []byte(value), IdempotencyKey: "id",
		})
	}
	slow := c.Coordinators[0].Engine()
	failure := make(chan error, 1)
	go func() {
		_, err := write(slow, "a")
		failure <- err
	}()
	time.Sleep(2900 * time.Millisecond)
	result, err := write(c.Coordinators[1].Engine(), "b")
	expectError(c, "the late write", <-failure, coord.ErrIdempotencyConflict)
	c.Must(err)
	expect(c, "the second write has the version of the first", result.Duplicate, false)
	expect(c, "value", c.Get("k"), "b")
	c.Converge()
	expect(c, "the writer", c.Node("n1").Head("k").Writer.ID, "c2")
}}

func TestKV_LateAssignmentIsIgnored(t *testing.T) { lateAssignmentIsIgnored.run(t) }

// keyedRequests are a write and an update with an idempotency key.
var keyedRequests = map[string]func(c *cluster.Cluster, e *engine.Coordinator) error{
	"write": func(c *cluster.Cluster, e *engine.Coordinator) error {
		_, err := e.KV.Write(c.Context(), coord.Free{}, coord.WriteRequest{
			Tenant: cluster.Tenant, Key: "k", Value: []byte("v"), IdempotencyKey: "id",
		})
		return err
	},
	"update": func(c *cluster.Cluster, e *engine.Coordinator) error {
		_, err := e.Writes.Update(c.Context(), coord.Free{}, coord.UpdateRequest{
			Tenant: cluster.Tenant, Key: "k", IdempotencyKey: "id",
			Update: func(coord.State, time.Time) (coord.Mutation, any) {
				return coord.Mutation{Kind: coord.MutationSet, Value: []byte("v")}, nil
			},
			Encode: func(any) []byte { return nil },
			Decode: func([]byte) (any, error) { return nil, nil },
		})
		return err
	},
}

// c1 reserves an idempotency key and gets no further. The client repeats its request with c2.
func TestKV_AbandonedReservationCostsLessThanASecond(t *testing.T) {
	for name, request := range keyedRequests {
		t.Run(name, scenario{cluster.Config{BeforeUpgrade: true}, func(c *cluster.Cluster) {
			c.Refresh()
			for _, n := range c.Nodes() {
				c.Coordinators[0].Route(n).Set(cluster.Silent)
			}
			var first sync.WaitGroup
			defer first.Wait()
			first.Go(func() { _ = request(c, c.Coordinators[0].Engine()) }) // it may find the record of c2
			time.Sleep(50 * time.Millisecond)
			began := time.Now()
			c.Must(request(c, c.Coordinators[1].Engine()))
			if took := time.Since(began); took < 100*time.Millisecond || took > time.Second {
				c.Errorf("the repetition took %v; it must wait for the reservation, and less than a second", took)
			}
		}}.run)
	}
}

func TestKV_SlowOwnerGetsLongerReservation(t *testing.T) {
	for name, request := range keyedRequests {
		t.Run(name, scenario{cluster.Config{BeforeUpgrade: true, Options: func(o *engine.Options) {
			o.Idempotency = slowAssignment{o.Idempotency, 1200 * time.Millisecond}
		}}, func(c *cluster.Cluster) {
			c.Must(request(c, c.Engine()))
			expect(c, "value", c.Get("k"), "v")
		}}.run)
	}
}

// laggingStore is an idempotency store with a replica that takes over without some records.
type laggingStore struct {
	coord.Idempotency
	failedOver atomic.Bool
}

// locate hides the records of requests that are named "lost" after the failover.
func (s *laggingStore) locate(key coord.IdempotentRequest) coord.IdempotentRequest {
	if s.failedOver.Load() && key.IdempotencyKey == "lost" {
		key.IdempotencyKey = "lost, on the replica"
	}
	return key
}

func (s *laggingStore) Reserve(
	ctx context.Context, key coord.IdempotentRequest, fp coord.Fingerprint, attempt coord.AttemptID,
	lease time.Duration,
) (coord.IdempotencyRecord, error) {
	return s.Idempotency.Reserve(ctx, s.locate(key), fp, attempt, lease)
}

func (s *laggingStore) AssignVersion(
	ctx context.Context, key coord.IdempotentRequest, fp coord.Fingerprint, attempt coord.AttemptID, version coord.Head,
	response []byte,
) (coord.IdempotencyRecord, error) {
	return s.Idempotency.AssignVersion(ctx, s.locate(key), fp, attempt, version, response)
}

// The idempotency store loses one record, and confirms others before the next check.
var lostRecordsAreNoticed = scenario{
	cluster.Config{Coordinators: 1, Latency: time.Millisecond, BeforeUpgrade: true}, func(c *cluster.Cluster) {
		store := new(laggingStore)
		var detector *rollback.Detector
		e := c.AddCoordinator(func(o *engine.Options) {
			store.Idempotency = o.Idempotency
			detector = rollback.Watch(rollback.Options{
				Store: store, TTL: cluster.IdempotencyTTL, Checkpoints: o.Metadata, NodeID: o.Identity.Writer.ID,
				Warn: func(message string) { c.Logf("%s", message) },
			})
			o.Idempotency = detector
		}).Engine()
		defer detector.Close()
		write := func(idempotencyKey string) (duplicate bool) {
			result, err := e.KV.Write(c.Context(), coord.Free{}, coord.WriteRequest{
				Tenant: cluster.Tenant, Key: "k", IdempotencyKey: idempotencyKey,
			})
			c.Must(err)
			time.Sleep(150 * time.Millisecond)
			return result.Duplicate
		}
		write("expires")
		time.Sleep(2 * cluster.IdempotencyTTL)
		expect(c, "losses after a record has expired", detector.Losses(), 0)
		write("kept")
		write("lost")
		store.failedOver.Store(true)
		expect(c, "the retry is recognised", write("lost"), false)
		write("later")
		time.Sleep(3 * time.Second)
		expect(c, "losses after the failover", detector.Losses(), 1)
		expect(c, "a retry of a record that was looked up is recognised", write("later"), true)
	},
}

func TestKV_LostRecordsAreNoticed(t *testing.T) { lostRecordsAreNoticed.run(t) }

// A coordinator restarts within one tick of its wall clock.
var restartIssuesOtherVersions = scenario{cluster.Config{Coordinators: 1, Options: func(o *engine.Options) {
	o.Wall = func() time.Time { return time.Now().Truncate(time.Second) }
}}, func(c *cluster.Cluster) {
	time.Sleep(time.Until(time.Now().Truncate(time.Second).Add(time.Second)))
	var versions [2]coord.ChangeID
	for i := range versions {
		c.Coordinators[0].Crash()
		c.Coordinators[0].Start()
		result, err := c.Engine().KV.Write(c.Context(), coord.Free{}, coord.WriteRequest{
			Tenant: cluster.Tenant, Key: fmt.Sprint("k", i),
		})
		c.Must(err)
		versions[i] = result.Change
	}
	expect(c, "a version was issued twice", versions[0] == versions[1], false)
}}

func TestCluster_RestartIssuesOtherVersions(t *testing.T) { restartIssuesOtherVersions.run(t) }
