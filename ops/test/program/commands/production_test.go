//go:build ci || soak

package commands

import (
	"context"
	"fmt"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pairdb/coordinator/backends/postgrestest"
	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/rpc/client"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// withRecordsIn is two coordinators, three storage nodes, Postgres, and the given idempotency store.
func withRecordsIn(store string) harness.Shape {
	return harness.Shape{
		Coordinators: 2, Nodes: 3, Join: true, Idempotency: store, Pool: 2, Config: harness.QuickTimeouts,
	}
}

// Two coordinators, three storage processes, Postgres and Redis.
func TestProductionEndToEnd(t *testing.T) {
	t.Parallel()
	p := harness.StartCluster(t, withRecordsIn("redis"))
	clients := []pb.CoordinatorServiceClient{p.Coordinators[0].Dial(), p.Coordinators[1].Dial()}

	// A tenant created through one can be used through the other at once.
	for i := range 5 {
		tenant := fmt.Sprint("tenant-", i)
		if _, err := clients[i%2].CreateTenant(t.Context(), &pb.CreateTenantRequest{TenantId: tenant}); err != nil {
			t.Fatal(err)
		}
		_, err := clients[1-i%2].WriteKeyValue(t.Context(), &pb.WriteKeyValueRequest{
			TenantId: tenant, Key: "k", Value: []byte("v"),
		})
		if err != nil {
			t.Errorf("tenant %s through the other coordinator: %v", tenant, err)
		}
	}
	// After one deletes a tenant, the other refuses it within a second.
	if _, err := clients[0].DeleteTenant(t.Context(), &pb.DeleteTenantRequest{TenantId: "tenant-0"}); err != nil {
		t.Fatal(err)
	}
	harness.Eventually(t, time.Second, func() error {
		_, err := clients[1].ReadKeyValue(t.Context(), &pb.ReadKeyValueRequest{TenantId: "tenant-0", Key: "k"})
		if harness.ReasonOf(err) != "TENANT_NOT_FOUND" {
			return fmt.Errorf("the deleted tenant: %v", err)
		}
		return nil
	})
	// Alternating writes increment both entries of the clock.
	for i := range 10 {
		resp, err := clients[i%2].WriteKeyValue(t.Context(), &pb.WriteKeyValueRequest{
			TenantId: "default", Key: "turns", Value: []byte{byte(i)},
		})
		if err != nil {
			t.Fatal(err)
		}
		clock := map[string]int64{}
		for _, e := range resp.GetVectorClock().GetEntries() {
			clock[e.GetCoordinatorNodeId()] = e.GetLogicalTimestamp()
		}
		if clock["coordinator-1"] != int64(i/2+1) || clock["coordinator-2"] != int64((i+1)/2) {
			t.Errorf("write %d: clock %v", i+1, clock)
		}
	}
}

// keyedThroughBoth sends one keyed write 64 times through two coordinators, and
// repeats those that failed because the idempotency store did not answer in time.
func keyedThroughBoth(t *testing.T, clients []pb.CoordinatorServiceClient, key string) {
	t.Helper()
	var mu sync.Mutex
	clocks := map[string]int{}
	first := 0
	unanswered := 0
	var all sync.WaitGroup
	for i := range 64 {
		all.Go(func() {
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
			defer cancel()
			req := &pb.WriteKeyValueRequest{TenantId: "default", Key: key, Value: []byte("v"), IdempotencyKey: "once"}
			resp, err := clients[i%2].WriteKeyValue(ctx, req)
			late := 0
			for ; harness.ReasonOf(err) == "IDEMPOTENCY_UNAVAILABLE" && ctx.Err() == nil; late++ {
				resp, err = clients[i%2].WriteKeyValue(ctx, req)
			}
			if err != nil {
				t.Error(err)
				return
			}
			mu.Lock()
			defer mu.Unlock()
			unanswered += late
			clocks[resp.GetVectorClock().String()]++
			if !resp.GetIsDuplicate() {
				first++
			}
		})
	}
	all.Wait()
	// The answer to the effective request may be one of those that came too late.
	if len(clocks) != 1 || first > 1 || (first == 0 && unanswered == 0) {
		t.Errorf("64 requests with one idempotency key: versions %v, %d were the first, %d sent again",
			clocks, first, unanswered)
	}
}

func TestOneKeyOneEffect(t *testing.T) {
	t.Parallel()
	for _, store := range []string{"redis", "cluster"} {
		t.Run(store, func(t *testing.T) {
			p := harness.StartCluster(t, withRecordsIn(store))
			clients := []pb.CoordinatorServiceClient{p.Coordinators[0].Dial(), p.Coordinators[1].Dial()}
			keyedThroughBoth(t, clients, "order")

			// A coordinator dies during writes with idempotency keys. Each is retried
			// through the other one. In between, another client writes, and
			// its write must remain if the first one had already taken effect.
			for round := range 5 {
				key := fmt.Sprint("round-", round)
				var mu sync.Mutex
				var running sync.WaitGroup
				effects := map[string]bool{}
				stop := make(chan struct{})
				for w := range 8 {
					running.Go(func() {
						id := fmt.Sprintf("%s-%d", key, w)
						req := &pb.WriteKeyValueRequest{
							TenantId: "default", Key: id, Value: []byte("first"), IdempotencyKey: id,
						}
						<-stop
						ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
						resp, err := clients[0].WriteKeyValue(ctx, req)
						cancel()
						if err == nil {
							mu.Lock()
							effects[resp.GetVectorClock().String()+id] = true
							mu.Unlock()
						}
						// Another client, through the other coordinator.
						between := harness.Write(t, clients[1], id, "between", "quorum")
						var retried *pb.WriteKeyValueResponse
						harness.Eventually(t, 20*time.Second, func() error {
							ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
							defer cancel()
							var err error
							retried, err = clients[1].WriteKeyValue(ctx, req)
							return err
						})
						got, readErr := harness.Read(t, clients[1], id, "quorum")
						switch {
						case readErr != nil || between != nil:
							t.Errorf("%s: %v, %v", id, between, readErr)
						case err == nil && !retried.GetIsDuplicate():
							t.Errorf("%s was answered twice as the first", id)
						case retried.GetIsDuplicate() && err == nil && got != "between":
							t.Errorf("%s holds %q: a retry has overwritten what came in between", id, got)
						case !retried.GetIsDuplicate() && got != "first":
							t.Errorf("%s holds %q: the retry was the first to take effect", id, got)
						}
					})
				}
				close(stop)
				time.Sleep(time.Duration(round) * 2 * time.Millisecond) // at a different moment in each round
				p.Coordinators[0].Kill()
				running.Wait()
				p.Coordinators[0].Start()
				client := p.Coordinators[0].Dial()
				harness.Eventually(t, harness.StartTimeout, func() error {
					return harness.Write(t, client, "warm", "again", "all")
				})
			}
		})
	}
}

// Each deposit is sent through both coordinators.
func TestCountersStayExactWhateverRedisDoes(t *testing.T) {
	t.Parallel()
	p := harness.StartCluster(t, withRecordsIn("redis"))
	clients := []pb.CoordinatorServiceClient{p.Coordinators[0].Dial(), p.Coordinators[1].Dial()}
	command := func(words ...any) func() error {
		return func() error {
			_, err := p.Redis.Do(t.Context(), words...)
			return err
		}
	}
	deposit := func(through, number int) *pb.IncrementKeyValueResponse {
		return must.Value(clients[through].IncrementKeyValue(t.Context(), &pb.IncrementKeyValueRequest{
			TenantId: "default", Key: "balance", Delta: 1, IdempotencyKey: fmt.Sprint("deposit-", number),
		}))(t)
	}

	faults := []struct {
		name   string
		inject func() error
	}{
		{"without a log", command("config", "set", "appendonly", "no")},
		{"flushed", command("flushall")},
		{"full", command("config", "set", "maxmemory", "1")},
		{"evicting", command("config", "set", "maxmemory-policy", "allkeys-lru")},
		{"demoted", command("replicaof", "127.0.0.1", "1")},
		{"paused", p.Redis.Pause},
		{"killed", p.Redis.Kill},
		{"restarted", p.Redis.Restart},
	}
	for number, fault := range faults {
		must.Succeed(t, fault.inject())
		if got := deposit(0, number); got.GetIsDuplicate() || got.GetValue() != int64(number+1) {
			t.Errorf("Redis is %s, and a new deposit returns %v", fault.name, got)
		}
		for earlier := range number + 1 {
			if got := deposit(1, earlier); !got.GetIsDuplicate() || got.GetValue() != int64(earlier+1) {
				t.Errorf("Redis is %s, and the retry of deposit %d returns %v", fault.name, earlier, got)
			}
		}
	}
}

// Requests that do not need a failed Postgres or Redis are still served.
func TestDegradation(t *testing.T) {
	t.Parallel()
	p := harness.StartCluster(t, withRecordsIn("redis"))
	c := p.Coordinators[0]
	once := c.Client(client.Options{MaxAttempts: 1})
	client := c.Dial()
	if err := harness.Write(t, client, "k", "v", "quorum"); err != nil {
		t.Fatal(err)
	}
	keyed := func(id string) error {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		_, err := client.WriteKeyValue(ctx, &pb.WriteKeyValueRequest{
			TenantId: "default", Key: "k", Value: []byte(id), IdempotencyKey: id, Consistency: "one",
		})
		return err
	}
	harness.Eventually(t, 10*time.Second, func() error { return keyed("before") })

	t.Run("redis", func(t *testing.T) {
		if err := p.Redis.Kill(); err != nil {
			t.Fatal(err)
		}
		err := keyed("during")
		reason, outcome := harness.InfoOf(err)
		if reason != "IDEMPOTENCY_UNAVAILABLE" || status.Code(err) != codes.Unavailable || outcome != "in_doubt" {
			t.Errorf("a keyed write at one without Redis: %v, outcome %q", err, outcome)
		}
		for range 20 {
			if err := harness.Write(t, client, "k", "w", "quorum"); err != nil {
				t.Errorf("a write without key: %v", err)
			}
		}
		code, body := harness.HTTPGet(t, "http://"+c.Ops+"/health/ready")
		if code != 200 || !strings.Contains(body, "idempotency") {
			t.Errorf("ready: %d %s", code, body)
		}
		if err := p.Redis.Restart(); err != nil {
			t.Fatal(err)
		}
		harness.Eventually(t, 10*time.Second, func() error { return keyed("after") })
	})

	t.Run("postgres", func(t *testing.T) {
		// Writes continue during the outage without an error.
		load := harness.NewLoad(t)
		load.Run(1, 0, load.OwnKeys(once))
		p.Postgres.Kill(t)
		_, err := client.ReadKeyValue(t.Context(), &pb.ReadKeyValueRequest{TenantId: "unseen", Key: "k"})
		if harness.ReasonOf(err) != "TENANT_NOT_FOUND" {
			t.Errorf("an unknown tenant without Postgres: %v", err)
		}
		_, err = client.CreateTenant(t.Context(), &pb.CreateTenantRequest{TenantId: "new"})
		if harness.ReasonOf(err) != "METADATA_UNAVAILABLE" {
			t.Errorf("a new tenant without Postgres: %v", err)
		}
		if code, body := harness.HTTPGet(t, "http://"+c.Ops+"/health/ready"); code != 200 {
			t.Errorf("ready: %d %s", code, body)
		}
		// The outage lasts until enough writes succeeded, independent of the machine's speed.
		load.Await(200, 30*time.Second)
		p.Postgres.Start(t)
		harness.Eventually(t, 20*time.Second, func() error {
			_, err := client.CreateTenant(t.Context(), &pb.CreateTenantRequest{TenantId: "new"})
			if status.Code(err) == codes.AlreadyExists {
				return nil
			}
			return err
		})
		load.Check(once)
	})
	// Passwords must not appear in logs, errors or pages.
	hidden := []string{
		harness.RedisPassword, url.QueryEscape(harness.RedisPassword), postgrestest.Password,
		url.QueryEscape(postgrestest.Password), url.PathEscape(postgrestest.Password),
	}
	shown := p.Coordinators[0].Output() + p.Coordinators[1].Output()
	for _, path := range []string{"/health/ready", "/metrics", "/"} {
		_, body := harness.HTTPGet(t, "http://"+c.Ops+path)
		shown += body
	}
	out, errs, _ := c.Command("status", "-json")
	shown += out + errs
	for _, family := range []string{
		"coordinator_metadata_pool_acquired", "coordinator_idempotency_round_trips_total", "coordinator_hints_pending",
	} {
		if !strings.Contains(shown, "\n"+family) {
			t.Errorf("the metrics lack %s", family)
		}
	}
	for _, secret := range hidden {
		if strings.Contains(shown, secret) {
			t.Errorf("a password shows")
		}
	}
}

// A coordinator that knows no storage node waits for its database.
func TestStartsBeforePostgres(t *testing.T) {
	t.Parallel()
	p := harness.NewCluster(t, harness.Shape{Coordinators: 1, Idempotency: "redis"})
	p.Postgres.Stop(t)
	c := p.Coordinators[0]
	ops := harness.FreeAddress(t)
	c.Flags = []string{"-ops-listen", ops}
	c.StartUntil(func(_ *harness.Process, line string) bool { return strings.Contains(line, "cannot start yet") })
	c.Ops = ops

	// Everybody who asks learns at once why it waits.
	const reason = "cannot open the metadata store yet"
	if _, errs, code := c.Command("status"); code != 1 || !strings.Contains(errs, reason) {
		t.Errorf("status: exit code %d: %s", code, errs)
	}
	harness.Eventually(t, harness.StartTimeout, func() error { // an earlier state of the store may be cached
		code, body := harness.HTTPGet(t, "http://"+ops+"/health/ready")
		if code != 503 || !strings.Contains(body, reason) || !strings.Contains(body, "refused") {
			return fmt.Errorf("ready: %d %s", code, body)
		}
		return nil
	})
	_, page := harness.HTTPGet(t, "http://"+ops+"/metrics")
	for _, want := range []string{"coordinator_ready 0\n", "coordinator_dependency_up{dependency=\"metadata\"} 0\n"} {
		if !strings.Contains(page, want) {
			t.Errorf("metrics lack %q", want)
		}
	}
	if strings.Contains(page, "coordinator_ring_epoch") {
		t.Error("metrics have the epoch of a ring that is not known")
	}

	p.Postgres.Start(t)
	c.AwaitReadiness(harness.StartTimeout, 200, "")
	out, errs, code := c.Command("status")
	if code != 1 || !strings.HasPrefix(out, "FAILING: There are no storage nodes.") {
		t.Errorf("status: exit code %d: %s%s", code, out, errs)
	}
}

// Thirty coordinators start together with an empty database.
func TestThirtyCoordinators(t *testing.T) {
	cluster := harness.NewCluster(t, harness.Shape{Coordinators: 30, Idempotency: "redis", Pool: 2})
	started := cluster.Coordinators
	for _, m := range started {
		m.ID = "auto"
	}
	harness.StartAll(started...)
	ids := map[string]*harness.Member{}
	for _, p := range started {
		resp, err := p.Dial().GetStatus(t.Context(), &pb.GetStatusRequest{})
		if err != nil {
			t.Fatal(err)
		}
		ids[resp.GetNodeId()] = p
	}
	if len(ids) != len(started) {
		t.Errorf("%d coordinators have %d ids", len(started), len(ids))
	}
	// After one is killed, its successor at the same address gets its ID immediately.
	victim := ids["coordinator-7"]
	if victim == nil {
		t.Fatalf("nobody is coordinator-7")
	}
	victim.Kill()
	next := victim.Start()
	resp, err := next.Dial().GetStatus(t.Context(), &pb.GetStatusRequest{})
	if err != nil || resp.GetNodeId() != "coordinator-7" {
		t.Errorf("the next one is %q, %v; want coordinator-7", resp.GetNodeId(), err)
	}
	// Each knows all the others.
	ids["coordinator-7"] = next
	harness.Eventually(t, 20*time.Second, func() error {
		resp, err := next.Dial().ListCoordinators(t.Context(), &pb.ListCoordinatorsRequest{})
		if err != nil || len(resp.GetCoordinators()) != len(ids) {
			return fmt.Errorf("%d coordinators are listed (%v), want %d", len(resp.GetCoordinators()), err, len(ids))
		}
		for _, c := range resp.GetCoordinators() {
			p := ids[c.GetNodeId()]
			if p == nil || c.GetGrpcAddress() != p.GRPC || c.GetOpsAddress() != p.Ops || c.GetVersion() == "" ||
				c.GetStartedAt() == 0 {
				return fmt.Errorf("listed %v", c)
			}
		}
		return nil
	})
}
