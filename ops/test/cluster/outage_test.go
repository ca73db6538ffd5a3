package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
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

func expectOutcome(c *cluster.Cluster, err error, want coord.Outcome) {
	if failure, ok := errors.AsType[*coord.WriteError](err); !ok || failure.Outcome != want {
		c.Errorf("got error %v, want the outcome %v", err, want)
	}
}

func TestKV_RequestsAvoidSilentNode(t *testing.T) {
	var hedges atomic.Int64
	countHedges := func(o *engine.Options) { o.Events.Hedge = func(string) { hedges.Add(1) } }
	scenario{cluster.Config{Options: countHedges}, func(c *cluster.Cluster) {
		n2 := c.Node("n2")
		n2.SetReach(cluster.Silent)
		expectValues(c, c.Fill("k", 30, "v"), "v")
		expect(c, "requests were hedged", hedges.Load() > 0, true)
		expect(c, "keys on n2", len(n2.Contents()), 0)
		c.Until("the status reports n2", func() bool {
			return c.Engine().Status(c.Context()).Nodes[1].Unavailable != nil
		})
		c.Verify()
	}}.run(t)
}

func TestKV_WriteWithoutQuorumIsNotApplied(t *testing.T) {
	for _, reach := range []cluster.Reach{cluster.Rejected, cluster.Silent, cluster.OneWay} {
		t.Run(string(reach), scenario{cluster.Config{}, func(c *cluster.Cluster) {
			c.Node("n1").SetReach(reach)
			c.Node("n2").SetReach(reach)
			_, err := c.Engine().KV.Write(c.Context(), coord.Free{}, coord.WriteRequest{
				Tenant: cluster.Tenant, Key: "k", Value: []byte("v"),
			})
			expectOutcome(c, err, coord.NotApplied)
			c.Verify()
			expect(c, "value", c.Get("k"), "")
		}}.run)
	}
}

func TestKV_RetryAtAnotherCoordinatorTakesEffectOnce(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		req := coord.WriteRequest{Tenant: cluster.Tenant, Key: "k", Value: []byte("first"), IdempotencyKey: "once"}
		_, err := c.Engine().KV.Write(c.Context(), coord.Free{}, req)
		c.Must(err)
		c.Coordinators[0].Crash()
		c.Put("k", "second")
		result, err := c.Engine().KV.Write(c.Context(), coord.Free{}, req)
		c.Must(err)
		expect(c, "duplicate", result.Duplicate, true)
		expect(c, "value", c.Get("k"), "second")
		req.Value = []byte("other")
		_, err = c.Engine().KV.Write(c.Context(), coord.Free{}, req)
		expectError(c, "reuse of the idempotency key", err, coord.ErrIdempotencyConflict)
	}}.run(t)
}

func TestKV_StoreOutagesSpareWrites(t *testing.T) {
	for _, reach := range []cluster.Reach{cluster.Rejected, cluster.Silent} {
		t.Run(string(reach), scenario{cluster.Config{Coordinators: 1}, func(c *cluster.Cluster) {
			c.Put("k", "before")
			c.Coordinators[0].Metadata.Set(reach)
			c.Coordinators[0].Idempotency.Set(reach)
			c.Until("the maintenance lease is given up", func() bool { return !maintenance(c.Engine()).LeaseHolder })
			c.Put("k", "during")
			c.Must(cluster.WriteAsClient(c.Context(), c.Engine(), coord.WriteRequest{
				Tenant: cluster.Tenant, Key: "keyed", Value: []byte("v"), IdempotencyKey: "once",
			}))
			c.Verify()
			expect(c, "value", c.Get("k"), "during")
			c.LeaseHolder()
		}}.run)
	}
}

var coordinatorUsesMedianClock = scenario{cluster.Config{Combined: true}, func(c *cluster.Cluster) {
	for _, skew := range []time.Duration{time.Hour, -time.Hour} {
		c.Node("n1").SetSkew(skew)
		c.Put("k", skew.String())
		got, err := readKey(c, "k")
		c.Must(err)
		expect(c, "the timestamp is the true time", time.Since(got.UpdatedAt).Abs() < time.Minute, true)
		expect(c, "correction", c.Engine().Status(c.Context()).ClockCorrection.Round(time.Minute), -skew)
	}
}}

func TestCluster_CoordinatorUsesMedianClock(t *testing.T) { coordinatorUsesMedianClock.run(t) }

func TestCluster_WritesContinueAfterAllClocksJumpBack(t *testing.T) {
	scenario{cluster.Config{Coordinators: 1}, func(c *cluster.Cluster) {
		c.Put("k", "before")
		incarnation := c.Engine().Status(c.Context()).Incarnation
		c.Coordinators[0].SetSkew(-time.Hour)
		for _, n := range c.Nodes() {
			n.SetSkew(-time.Hour)
		}
		for _, key := range []string{"other", "k"} {
			c.Eventually("a write succeeds", func() error {
				_, err := c.Engine().KV.Write(c.Context(), coord.Free{}, coord.WriteRequest{
					Tenant: cluster.Tenant, Key: key, Value: []byte("after"),
				})
				return err
			})
			expect(c, "value of "+key, c.Get(key), "after")
		}
		c.Until("the coordinator has a new incarnation", func() bool {
			return c.Engine().Status(c.Context()).Incarnation > incarnation
		})
	}}.run(t)
}

// Operations that wait for a ring which is out of reach must not pile up.
func TestCluster_WaitForNewerRingIsBounded(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		outdated := c.Coordinators[1]
		request := coord.ReadRequest{Tenant: cluster.Tenant, Key: "k"}
		c.Put("k", "v")
		_, err := outdated.Engine().Locks.Read(c.Context(), coord.Free{}, request) // caches the tenant
		c.Must(err)
		outdated.Metadata.Set(cluster.Silent)
		c.Await(c.Add(c.NewNode()))
		_, err = outdated.Engine().Locks.Read(c.Context(), coord.Free{}, request)
		c.Logf("read with the old ring: %v", err)
		c.Until("no operation is in flight", func() bool { return outdated.Engine().Status(c.Context()).InFlight == 0 })
	}}.run(t)
}

// request is one kind of request. Keys exist, and the node that will be silent lacks their newest versions.
type request func(ctx context.Context, e *engine.Coordinator, keys []string) error

// forEachKey sends a request for all keys at once, so that none gains from what another has found out.
func forEachKey(send func(context.Context, *engine.Coordinator, string) error) request {
	return func(ctx context.Context, e *engine.Coordinator, keys []string) error {
		errs := make([]error, len(keys))
		var all sync.WaitGroup
		for i, key := range keys {
			all.Go(func() { errs[i] = send(ctx, e, key) })
		}
		all.Wait()
		return errors.Join(errs...)
	}
}

func sendRead(ctx context.Context, e *engine.Coordinator, key string) error {
	_, err := e.Locks.Read(ctx, coord.Free{}, coord.ReadRequest{Tenant: cluster.Tenant, Key: key})
	return err
}

func sendWrite(ctx context.Context, e *engine.Coordinator, key string) error {
	_, err := e.KV.Write(ctx, coord.Free{},
		coord.WriteRequest{Tenant: cluster.Tenant, Key: key, Value: []byte("written")})
	return err
}

func updateOf(key string) coord.UpdateRequest {
	return coord.UpdateRequest{
		Tenant: cluster.Tenant, Key: key, NeedsValue: true,
		Update: func(found coord.State, _ time.Time) (coord.Mutation, any) {
			return coord.Mutation{Kind: coord.MutationSet, Value: fmt.Appendf(nil, "%s+", found.Value)}, nil
		},
		Encode: func(any) []byte { return nil }, Decode: func([]byte) (any, error) { return nil, nil },
	}
}

func sendUpdate(ctx context.Context, e *engine.Coordinator, key string) error {
	_, err := e.Writes.Update(ctx, coord.Free{}, updateOf(key))
	return err
}

var requests = map[string]request{
	"read":   forEachKey(sendRead),
	"write":  forEachKey(sendWrite),
	"update": forEachKey(sendUpdate),
	"listing": func(ctx context.Context, e *engine.Coordinator, keys []string) error {
		listed := 0
		for req := (coord.KeysRequest{Tenant: cluster.Tenant, Prefix: "k", Limit: 2}); ; {
			page, err := e.Keys(ctx, coord.Free{}, req)
			listed = listed + len(page.Keys)
			req.After = page.Next
			if err == nil && req.After == nil && listed != len(keys) {
				err = fmt.Errorf("%d keys are listed, want %d", listed, len(keys))
			}
			if err != nil || req.After == nil {
				return err
			}
		}
	},
	"export": func(ctx context.Context, e *engine.Coordinator, _ []string) error {
		return e.Backups.Export(ctx, coord.ExportRequest{Tenant: cluster.Tenant},
			func(coord.ExportPage) error { return nil })
	},
	"backup": func(ctx context.Context, e *engine.Coordinator, _ []string) error {
		_, err := cluster.TakeBackup(ctx, e, nil)
		return err
	},
	"import": func(ctx context.Context, e *engine.Coordinator, keys []string) error {
		head := coord.Head{Timestamp: time.Now().UnixNano(), Writer: coord.Writer{ID: "elsewhere", Incarnation: 1}}
		var versions []coord.KeyVersion
		for _, key := range keys {
			versions = append(versions, coord.KeyVersion{
				Key: key, Version: coord.Version{Head: head, Value: []byte("imported")},
			})
		}
		_, err := e.Backups.Import(ctx, cluster.Tenant, versions)
		return err
	},
	"new watch": func(ctx context.Context, e *engine.Coordinator, _ []string) error {
		err := e.Watches.Watch(ctx, coord.Free{}, coord.WatchRequest{Tenant: cluster.Tenant, Prefix: "k"},
			func(u coord.WatchUpdate) error {
				if u.Resync {
					return nil
				}
				return errEnough
			})
		if errors.Is(err, errEnough) {
			return nil
		}
		return err
	},
	"stored size": func(ctx context.Context, e *engine.Coordinator, _ []string) error {
		tenant, err := e.Tenants.Tenant(ctx, cluster.Tenant)
		if err == nil {
			_, err = e.Cluster.StoredSizes(ctx, []coord.Tenant{tenant})
		}
		return err
	},
	"status": func(ctx context.Context, e *engine.Coordinator, _ []string) error {
		_, err := e.Nodes(ctx)
		return err
	},
}

// timed sends a request, fails the run if it fails, and returns how long it took.
func timed(c *cluster.Cluster, co *cluster.Coordinator, what string, send request, keys []string) time.Duration {
	ctx, cancel := context.WithTimeout(c.Context(), 10*time.Second)
	defer cancel()
	began := time.Now()
	if err := send(ctx, co.Engine(), keys); err != nil {
		c.Fatalf("%s: %v", what, err)
	}
	return time.Since(began)
}

// silence makes one peer of a coordinator silent, until Heal.
type silence struct {
	ofNode bool
	begin  func(*cluster.Coordinator, *cluster.Node)
}

var silences = map[string]silence{
	"silent node":       {true, func(_ *cluster.Coordinator, n *cluster.Node) { n.SetReach(cluster.Silent) }},
	"one-way node":      {true, func(_ *cluster.Coordinator, n *cluster.Node) { n.SetReach(cluster.OneWay) }},
	"stalled disk":      {true, func(_ *cluster.Coordinator, n *cluster.Node) { n.StallDisk() }},
	"metadata store":    {false, func(co *cluster.Coordinator, _ *cluster.Node) { co.Metadata.Set(cluster.Silent) }},
	"idempotency store": {false, func(co *cluster.Coordinator, _ *cluster.Node) { co.Idempotency.Set(cluster.Silent) }},
}

// silenceCostsLittle compares each kind of request with and without a silent peer.
func silenceCostsLittle(s silence, migrating bool) scenario {
	options := func(o *engine.Options) {
		withoutHealing(o)
		if o.Identity.Writer.ID == "c1" { // the lease holder
			o.CopyRate = 1
		}
	}
	return scenario{
		cluster.Config{Coordinators: 1, Latency: time.Millisecond, Options: options}, func(c *cluster.Cluster) {
			c.LeaseHolder()
			co := c.AddCoordinator(nil)
			if migrating {
				c.Fill("ballast", 10, strings.Repeat("x", 4<<10))
				m := c.Add(c.NewNode())
				c.AwaitStatus(m, coord.MigrationInProgress)
				defer func() {
					t := c.Topology()
					expect(c, "the migration is still in progress", t.Migration(m.ID).Status, coord.MigrationInProgress)
				}()
			}
			c.Refresh()
			timed(c, co, "a write that loads the tenant", requests["write"], []string{"first"})
			for _, n := range c.Nodes() {
				for kind, send := range requests {
					var took [2]time.Duration
					for i := range took {
						n.SetReach(cluster.Rejected)
						keys := c.Fill("k", 8, "v")
						n.SetReach(cluster.Up)
						if i == 1 {
							s.begin(co, n)
						}
						took[i] = timed(c, co, kind+", "+n.ID, send, keys)
						c.Heal()
						time.Sleep(50 * time.Millisecond) // calls that are in flight end
					}
					if took[1] >= took[0]+time.Second {
						c.Errorf("%s, %s: it takes %v instead of %v", kind, n.ID, took[1], took[0])
					}
				}
				if !s.ofNode {
					break
				}
			}
		},
	}
}

func TestKV_SilenceCostsLessThanASecond(t *testing.T) {
	for name, s := range silences {
		t.Run(name, silenceCostsLittle(s, false).run)
		t.Run(name+" during a migration", func(t *testing.T) {
			tier.Long(t)
			silenceCostsLittle(s, true).run(t)
		})
	}
}

func expectQuick(c *cluster.Cluster, co *cluster.Coordinator, what string, send request, keys ...string) {
	if took := timed(c, co, what, send, keys); took >= time.Second {
		c.Errorf("%s takes %v", what, took)
	}
}

func TestKV_EveryPhaseHedgesUntilItHasAQuorum(t *testing.T) {
	for _, kind := range []string{"read", "write", "update"} {
		t.Run(kind, scenario{
			cluster.Config{Nodes: 5, ReplicationFactor: 5, Coordinators: 1, Latency: time.Millisecond},
			func(c *cluster.Cluster) {
				keys := c.Fill("k", 30, "v")
				c.Node("n1").SetReach(cluster.Silent)
				c.Node("n2").SetReach(cluster.Silent)
				expectQuick(c, c.Coordinators[0], kind, requests[kind], keys...)
			},
		}.run)
	}
}

// preempting rejects the next version, as if it had promised a ballot just before.
type preempting struct {
	coord.Replica
	done atomic.Bool
}

func (p *preempting) Do(call *coord.Call) {
	if call.Kind == coord.CallApply && !p.done.Swap(true) {
		call.Finish(&coord.PreemptedError{Above: call.Version.Timestamp + 1})
		return
	}
	p.Replica.Do(call)
}

func TestKV_PreemptedRequestDoesNotWaitForSilentNode(t *testing.T) {
	scenario{cluster.Config{Coordinators: 1, Latency: time.Millisecond}, func(c *cluster.Cluster) {
		c.Node("n1").SetReach(cluster.Silent)
		for _, kind := range []string{"write", "update"} {
			c.Node("n2").Intercept(&preempting{Replica: c.Node("n2").Store()})
			expectQuick(c, c.Coordinators[0], kind, requests[kind], "k")
		}
		expect(c, "value", c.Get("k"), "written+")
	}}.run(t)
}

// Conditional updates of a key wait for each other in their coordinator.
func TestKV_UpdatesPassThoseThatWaitForTheIdempotencyStore(t *testing.T) {
	scenario{cluster.Config{Coordinators: 1, Latency: time.Millisecond}, func(c *cluster.Cluster) {
		const keyed = 20
		co := c.Coordinators[0]
		c.Put("k", "v")
		co.Idempotency.Set(cluster.Silent)
		var waiting sync.WaitGroup
		var applied atomic.Int64
		for i := range keyed {
			waiting.Go(func() {
				req := updateOf("k")
				req.IdempotencyKey = fmt.Sprint(i)
				for range 2 { // the call that has vanished fails
					if _, err := co.Engine().Writes.Update(c.Context(), coord.Free{}, req); err == nil {
						applied.Add(1)
						return
					}
				}
			})
		}
		time.Sleep(time.Millisecond)
		expectQuick(c, co, "update", requests["update"], "k")
		co.Idempotency.Set(cluster.Up)
		waiting.Wait()
		expect(c, "updates with an idempotency key", applied.Load(), keyed)
		expect(c, "value", c.Get("k"), "v"+strings.Repeat("+", keyed+1))
	}}.run(t)
}

func TestEngine_MaintenanceDoesNotWaitForSilentNode(t *testing.T) {
	for _, name := range []string{"silent node", "stalled disk"} {
		t.Run(name, scenario{
			cluster.Config{Nodes: 4, Coordinators: 1, Latency: time.Millisecond, Options: withoutHealing},
			func(c *cluster.Cluster) {
				keys := missWrites(c, c.Node("n2"), 100, "v")
				c.Heal()
				silences[name].begin(nil, c.Node("n1"))
				began := time.Now()
				var progress coord.RepairProgress
				c.Must(c.Engine().Repairs.Repair(c.Context(), coord.RepairRequest{Span: ring.Everything()},
					func(p coord.RepairProgress) { progress = p }))
				expect(c, "keys are repaired, and the silent node is reported", progress.Keys > 0 &&
					progress.Skipped > 0,
					true)
				c.Await(c.Add(c.NewNode()))
				if took := time.Since(began); took > 10*time.Second {
					c.Errorf("a repair and a migration take %v", took)
				}
				expectValues(c, keys, "v")
			},
		}.run)
	}
}

func TestCluster_RingChangesWhileMetadataStoreIsSilent(t *testing.T) {
	scenario{cluster.Config{Coordinators: 1, Latency: time.Millisecond}, func(c *cluster.Cluster) {
		c.LeaseHolder()
		co := c.AddCoordinator(nil)
		keys := c.Fill("k", 8, "v")
		expectQuick(c, co, "first write", requests["write"], keys...)
		co.Metadata.Set(cluster.Silent)
		c.Await(c.Add(c.NewNode()))
		expectQuick(c, co, "write after a join", requests["write"], keys...)
		c.Await(c.Resize(4))
		expectQuick(c, co, "write after a resize", requests["write"], keys...)
		x, err := co.Engine().KV.Explain(c.Context(), cluster.Tenant, "k0", coord.Quorum)
		c.Must(err)
		expect(c, "replication factor", x.ReplicationFactor, 4)
	}}.run(t)
}

func TestCatalog_OlderDiskIsNoticedWhileMetadataStoreIsSilent(t *testing.T) {
	scenario{cluster.Config{Coordinators: 1}, func(c *cluster.Cluster) {
		c.Put("k", "v")
		snapshot := c.Node("n1").Snapshot()
		c.Coordinators[0].Metadata.Set(cluster.Silent)
		c.Node("n1").Revert(snapshot)
		time.Sleep(5 * time.Second)
		_, older := errors.AsType[*coord.OlderDiskError](c.Engine().Status(c.Context()).Nodes[0].Unavailable)
		expect(c, "the disk is known to be older", older, true)
	}}.run(t)
}

// The joint ring of a rebuild needs both other nodes, so that no call is made if one is down.
func TestCluster_OutdatedRingWithoutQuorumIsReplaced(t *testing.T) {
	scenario{cluster.Config{Coordinators: 1}, func(c *cluster.Cluster) {
		c.LeaseHolder()
		co := c.AddCoordinator(nil)
		n1 := c.Node("n1")
		n3 := c.Node("n3")
		expectQuick(c, co, "first write", requests["write"], "k")
		n3.Intercept(cluster.OnlyCatalog{Replica: n3.Store()})
		n1.LoseDisk()
		m := c.Add(n1)
		c.AwaitStatus(m, coord.MigrationInProgress)
		c.Refresh()
		co.Metadata.Set(cluster.Silent)
		n3.Restart()
		c.Await(m)
		n3.Crash()
		expectQuick(c, co, "read", requests["read"], "k")
	}}.run(t)
}

// isolations records which coordinators are isolated.
type isolations struct{ now, ever sync.Map }

func (i *isolations) record(o *engine.Options) {
	id := o.Identity.Writer.ID
	o.Events.Isolated = func(isolated bool) {
		i.now.Store(id, isolated)
		i.ever.Store(id, true)
	}
}

func (i *isolations) has(co *cluster.Coordinator) bool {
	isolated, _ := i.now.Load(co.ID)
	return isolated == true
}

var isolatedCoordinatorStepsDown = scenario{cluster.Config{Coordinators: 1}, func(c *cluster.Cluster) {
	var isolated isolations
	c.Coordinators[0].Shutdown()
	first := c.AddCoordinator(isolated.record)
	c.LeaseHolder()
	second := c.AddCoordinator(isolated.record)
	for _, id := range []string{"n1", "n2"} {
		first.Route(c.Node(id)).Set(cluster.Silent)
	}
	time.Sleep(12 * time.Second)
	expect(c, "the first is isolated", isolated.has(first), true)
	expect(c, "the first holds the lease", maintenance(first.Engine()).LeaseHolder, false)
	expect(c, "the second holds the lease", maintenance(second.Engine()).LeaseHolder, true)
	for range 20 {
		time.Sleep(time.Second)
		expect(c, "the first stays isolated", isolated.has(first), true)
	}

	first.Metadata.Set(cluster.Silent)
	c.Until("it is ready without reports", func() bool { return !isolated.has(first) })
	first.Metadata.Set(cluster.Up)
	c.Until("it is isolated again", func() bool { return isolated.has(first) })
	second.Crash()
	c.Until("the last coordinator is ready", func() bool { return !isolated.has(first) })
	second.Start()
	c.Until("it is isolated once more", func() bool { return isolated.has(first) })
	first.Route(c.Node("n1")).Set(cluster.Up)
	time.Sleep(3 * time.Second)
	expect(c, "it is isolated with a majority", isolated.has(first), false)
}}

func TestIsolation_IsolatedCoordinatorStepsDown(t *testing.T) { isolatedCoordinatorStepsDown.run(t) }

func TestIsolation_OutageOfNodesIsolatesNoCoordinator(t *testing.T) {
	var isolated isolations
	scenario{cluster.Config{Options: isolated.record}, func(c *cluster.Cluster) {
		// A refusal is noticed sooner than silence.
		for _, n := range c.Nodes() {
			c.Coordinators[0].Route(n).Set(cluster.Rejected)
			c.Coordinators[1].Route(n).Set(cluster.Silent)
		}
		time.Sleep(20 * time.Second)
		for id := range isolated.ever.Range {
			c.Errorf("%s was isolated", id)
		}
	}}.run(t)
}

// A listing begins while one node is down and another one is silent. It needs only the first to return.
func TestKV_ListingAsksReturningNode(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		c.Put("k", "v")
		c.Node("n1").SetReach(cluster.Rejected)
		c.Node("n3").SetReach(cluster.Silent)
		time.AfterFunc(100*time.Millisecond, func() { c.Node("n1").SetReach(cluster.Up) })
		ctx, cancel := context.WithTimeout(c.Context(), 2*time.Second)
		defer cancel()
		page, err := c.Engine().Keys(ctx, coord.Free{}, coord.KeysRequest{Tenant: cluster.Tenant, Limit: 10})
		c.Must(err)
		expect(c, "keys", len(page.Keys), 1)
	}}.run(t)
}

// interruptedRecords calls assigned after each assignment, and delays each completion.
type interruptedRecords struct {
	coord.Idempotency
	assigned func()
	delay    time.Duration
}

func (r interruptedRecords) AssignVersion(
	ctx context.Context, key coord.IdempotentRequest, fp coord.Fingerprint, attempt coord.AttemptID, version coord.Head,
	response []byte,
) (coord.IdempotencyRecord, error) {
	if key.Tenant != "" { // The record without a tenant holds the store's name.
		defer r.assigned()
	}
	return r.Idempotency.AssignVersion(ctx, key, fp, attempt, version, response)
}

func (r interruptedRecords) Complete(
	ctx context.Context, key coord.IdempotentRequest, version coord.Head, level coord.Level,
) error {
	time.Sleep(r.delay)
	return r.Idempotency.Complete(ctx, key, version, level)
}

// From cluster version 9, such an increment is a transaction, whose outcome is always known.
func TestKV_RetryLearnsItsOutcomeOrIsToldToStop(t *testing.T) {
	for name, test := range map[string]struct {
		cut    cluster.Reach // cut is what happens to the first attempt's proposal.
		others int           // others is the number of increments between the first attempt and its retry.
		want   error
	}{
		"lost proposal, few changes":    {cluster.Silent, 3, nil},
		"lost responses, few changes":   {cluster.OneWay, 3, nil},
		"lost proposal, many changes":   {cluster.Silent, 12, coord.ErrOutcomeUnknown},
		"lost responses, many changes":  {cluster.OneWay, 12, coord.ErrOutcomeUnknown},
		"late completion, many changes": {cluster.Up, 12, nil},
	} {
		t.Run(name, scenario{cluster.Config{BeforeUpgrade: true}, func(c *cluster.Cluster) {
			increment := func(co *cluster.Coordinator, id string) error {
				_, err := co.Engine().Writes.Update(c.Context(), coord.Free{}, coord.UpdateRequest{
					Tenant: cluster.Tenant, Key: "k", NeedsValue: true, IdempotencyKey: id,
					Update: func(found coord.State, _ time.Time) (coord.Mutation, any) {
						return coord.Mutation{Kind: coord.MutationSet, Value: fmt.Appendf(nil, "%s+", found.Value)}, nil
					},
					Encode: func(any) []byte { return []byte{} }, Decode: func([]byte) (any, error) { return nil, nil },
				})
				return err
			}
			const roundTrip = 80 * time.Millisecond
			var first *cluster.Coordinator
			first = c.AddCoordinator(func(o *engine.Options) {
				o.Idempotency = interruptedRecords{o.Idempotency, func() {
					// The copy of the record takes two round trips, and the proposal is then on its way.
					time.AfterFunc(2*roundTrip+roundTrip/4, func() {
						for _, n := range c.Nodes() {
							first.Route(n).Set(test.cut)
						}
					})
				}, 800 * time.Millisecond}
			})
			for _, n := range c.Nodes() {
				first.Route(n).SetRoundTrip(roundTrip)
			}
			second := c.Coordinators[0]
			expect(c, "the first attempt succeeds", increment(first, "order") == nil, test.cut == cluster.Up)
			for range test.others {
				c.Must(increment(second, ""))
			}
			for range 2 {
				expectError(c, "retry", increment(second, "order"), test.want)
			}
			applied := 1
			if test.want != nil && test.cut == cluster.Silent {
				applied = 0
			}
			expect(c, "increments", len(c.Get("k")), test.others+applied)
		}}.run)
	}
}
