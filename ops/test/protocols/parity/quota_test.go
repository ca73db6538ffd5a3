package parity

import (
	"context"
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/status"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/internal/wiring"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/ops/test/support/tier"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

const (
	quota     = 100_000
	allowance = 128 << 10
	full      = "QUOTA_EXCEEDED"
)

// renter is a tenant with a quota.
type renter struct {
	*site
	redis *redisClient
	api   pb.CoordinatorServiceClient
}

func withQuota(t *testing.T, test func(renter)) { withQuotaAnd(t, settings{}, test) }

func withQuotaAnd(t *testing.T, set settings, test func(renter)) {
	withRedis(t, set, func(s *site, c *redisClient) {
		s.limit(coord.LimitsChange{StoredBytes: new(int64(quota))})
		test(renter{s, c, pb.NewCoordinatorServiceClient(connectGRPC(s, "").(*grpcClient).conn)})
	})
}

func (r renter) want(what string, err error, reason string) {
	r.t.Helper()
	if got := grpcResult(err); got.reason != reason || (reason != "" && got.outcome != "not_applied") {
		r.t.Fatalf("%s: %+v, want the reason %q", what, got, reason)
	}
}

func (r renter) write(key string, size int, idempotencyKey string) error {
	_, err := r.api.WriteKeyValue(r.Context(), &pb.WriteKeyValueRequest{
		TenantId: cluster.Tenant, Key: key, Value: make([]byte, size), IdempotencyKey: idempotencyKey,
	})
	return err
}

func (r renter) delete(key string) error {
	_, err := r.api.DeleteKeyValue(r.Context(), &pb.DeleteKeyValueRequest{TenantId: cluster.Tenant, Key: key})
	return err
}

func (r renter) transact(idempotencyKey string, steps ...*pb.Step) error {
	_, err := r.api.Transact(r.Context(), &pb.TransactRequest{
		TenantId: cluster.Tenant, IdempotencyKey: idempotencyKey, Then: steps,
	})
	return err
}

func (r renter) acquire(name string, token int64) (*pb.AcquireLeaseResponse, error) {
	return r.api.AcquireLease(r.Context(), &pb.AcquireLeaseRequest{
		TenantId: cluster.Tenant, Name: name, Holder: "me", TtlMs: 3_600_000, FencingToken: token,
	})
}

func (r renter) usage() *pb.GetTenantLimitsResponse {
	time.Sleep(3 * time.Second)
	limits, err := r.api.GetTenantLimits(r.Context(), &pb.GetTenantLimitsRequest{TenantId: cluster.Tenant})
	must.Succeed(r.t, err)
	return limits
}

// fill repeats a request until the quota rejects the request.
func (r renter) fill(most int, send func(i int) error) {
	r.t.Helper()
	for i := range most {
		if err := send(i); err != nil {
			r.want("the last request", err, full)
			return
		}
	}
	r.t.Fatalf("%d requests have passed", most)
}

func longName(i int) string { return fmt.Sprintf("%01000d", i) }

func deletion(key string) *pb.Step { return &pb.Step{Kind: pb.Step_KIND_DELETE, Key: key} }

func TestAWriteThatNeedsNoSpacePasses(t *testing.T) {
	withQuota(t, func(r renter) {
		value := strings.Repeat("v", quota*6/10)
		r.redis.expect("SET k " + value + " -> OK")
		for _, limit := range []int64{quota, 1} {
			r.limit(coord.LimitsChange{StoredBytes: &limit})
			for _, p := range protocols {
				c := p.connect(r.site, "")
				must.Succeed(t, c.Put([]string{"k"}, []string{value})[0])
				_, err := c.Swap("k", value)
				must.Succeed(t, err)
			}
			r.want("a transaction", r.transact("", &pb.Step{Kind: pb.Step_KIND_WRITE, Key: "k", Value: []byte(value)}),
				"")
			r.want("another key", r.write("other", len(value), ""), full)
		}
		r.limit(coord.LimitsChange{StoredBytes: new(int64(quota))})
		r.want("another key", r.write("other", len(value), ""), full)
		r.want("a delete", r.delete("k"), "")
		r.want("another key, right after the delete", r.write("other", len(value), ""), "")
	})
}

func TestTheFirstWriteIsMeasured(t *testing.T) {
	withRedis(t, settings{}, func(s *site, c *redisClient) {
		c.expect("SET k " + strings.Repeat("v", 1000) + " -> OK")
		s.limit(coord.LimitsChange{StoredBytes: new(int64(1000))})
		c.expect("SET other v -> ERR " + full)
	})
}

func TestRetriesAtAFullQuota(t *testing.T) {
	withQuota(t, func(r renter) {
		requests := map[string]func(id string) error{
			"write": func(id string) error { return r.write("write", 10, id) },
			"increment": func(id string) error {
				_, err := r.api.IncrementKeyValue(r.Context(), &pb.IncrementKeyValueRequest{
					TenantId: cluster.Tenant, Key: "increment", Delta: 1, IdempotencyKey: id,
				})
				return err
			},
			"transaction": func(id string) error {
				return r.transact(id, &pb.Step{Kind: pb.Step_KIND_WRITE, Key: "transaction"})
			},
		}
		for name, send := range requests {
			r.want(name, send("applied"), "")
			r.redis.expect("DEL " + name + " -> 1")
		}
		r.limit(coord.LimitsChange{StoredBytes: new(int64(1))})
		for name, send := range requests {
			r.want("a retry of the "+name, send("applied"), "")
			r.want("a new "+name, send("rejected"), full)
			r.redis.expect("EXISTS " + name + " -> 0")
		}
		r.limit(coord.LimitsChange{StoredBytes: new(int64(quota))})
		for name, send := range requests {
			r.want("a retry of the rejected "+name, send("rejected"), "")
			r.redis.expect("EXISTS " + name + " -> 1")
		}
	})
}

func TestLeasesAndReceiptsAreBounded(t *testing.T) {
	withQuota(t, func(r renter) {
		r.want("a write", r.write("k", 60_000, ""), "")
		held, err := r.acquire("held", 0)
		must.Succeed(t, err)
		steps := []*pb.Step{deletion("absent"), {Kind: pb.Step_KIND_READ, Key: "k"}}
		r.fill(4, func(i int) error { return r.transact(fmt.Sprint(i), steps...) })
		for _, name := range []func(int) string{longName, func(i int) string { return fmt.Sprint(i) }} {
			r.fill(150, func(i int) error { _, err := r.acquire(name(i), 0); return err })
		}
		if got := r.usage().LeaseAndReceiptBytes; got < allowance*18/10 || got > allowance*22/10 {
			t.Errorf("leases and receipts have %d bytes, want about %d each", got, allowance)
		}
		r.want("a retry", r.transact("0", steps...), "")
		r.want("a write", r.write("other", 10, ""), "")
		r.want("a deleting transaction", r.transact("deletes", deletion("k")), "")
		_, err = r.acquire("held", held.FencingToken)
		r.want("a renewal", err, "")
		_, err = r.api.ReleaseLease(r.Context(), &pb.ReleaseLeaseRequest{
			TenantId: cluster.Tenant, Name: "held", FencingToken: held.FencingToken,
		})
		r.want("a release", err, "")
	})
}

func TestRecordsOnTheNodesCountLikeReceipts(t *testing.T) {
	tier.Long(t)
	var set settings
	set.RecordsCount = true
	withQuotaAnd(t, set, func(r renter) {
		increment := func(id string) error {
			_, err := r.api.IncrementKeyValue(r.Context(), &pb.IncrementKeyValueRequest{
				TenantId: cluster.Tenant, Key: "n", Delta: 1, IdempotencyKey: id,
			})
			return err
		}
		// The steps on a record must not need a second place in the tenant's limit.
		r.limit(coord.LimitsChange{Concurrency: new(int64(1))})
		r.want("an increment", increment("first"), "")
		r.fill(2000, func(i int) error { return r.write("k", 1, fmt.Sprint(i)) })
		if got := r.usage().LeaseAndReceiptBytes; got < allowance*9/10 || got > allowance*11/10 {
			t.Errorf("the records have %d bytes, want about %d", got, allowance)
		}
		r.fill(100, func(i int) error { return increment(fmt.Sprint(i)) })
		_, refusal := r.acquire(longName(0), 0)
		r.want("a new lease", refusal, "")
		r.want("a retry of a write", r.write("k", 1, "0"), "")
		r.want("a retry of an increment", increment("first"), "")
		r.want("a write without an idempotency key", r.write("k", 1, ""), "")
		_, err := r.api.DeleteKeyValue(r.Context(), &pb.DeleteKeyValueRequest{
			TenantId: cluster.Tenant, Key: "k", IdempotencyKey: "delete",
		})
		r.want("a delete", err, "")
		r.want("a transaction that names a record", r.transact(coord.RequestPrefix+"x", deletion("k")),
			"INVALID_REQUEST")
		time.Sleep(cluster.IdempotencyTTL + 10*time.Second)
		r.want("a write after the TTL", r.write("k", 1, "later"), "")
	})
}

// wantStamped sends a write, an increment and a transaction with stamped keys.
func (r renter) wantStamped(id, reason string) {
	r.t.Helper()
	stamp := r.gate.TimeMs()
	_, err := r.api.WriteKeyValue(r.Context(), &pb.WriteKeyValueRequest{
		TenantId: cluster.Tenant, Key: "k", IdempotencyKey: id, StampMs: stamp,
	})
	r.want("a stamped write", err, reason)
	_, err = r.api.IncrementKeyValue(r.Context(), &pb.IncrementKeyValueRequest{
		TenantId: cluster.Tenant, Key: "n", Delta: 1, IdempotencyKey: id, StampMs: stamp,
	})
	r.want("a stamped increment", err, reason)
	_, err = r.api.Transact(r.Context(), &pb.TransactRequest{
		TenantId: cluster.Tenant, IdempotencyKey: id, StampMs: stamp,
		Then: []*pb.Step{{Kind: pb.Step_KIND_WRITE, Key: "k"}},
	})
	r.want("a stamped transaction", err, reason)
}

func TestStampedKeysHaveTheirOwnAllowance(t *testing.T) {
	for _, clusterStore := range []bool{false, true} {
		t.Run(fmt.Sprint("cluster store: ", clusterStore), func(t *testing.T) {
			set := settings{stamps: true}
			set.RecordsCount = clusterStore
			withQuotaAnd(t, set, testStampedAllowance)
		})
	}
}

func testStampedAllowance(r renter) {
	var more atomic.Int64 // A gigabyte is too much to write, so it is added to what the nodes report.
	parts := wiring.Gate(r.Engine())
	parts.StoredSizes = func(ctx context.Context, tenants []coord.Tenant) (coord.StoredSizes, error) {
		sizes, err := r.Engine().Cluster.StoredSizes(ctx, tenants)
		for i := range sizes.Usage {
			sizes.Usage[i].Stamped += more.Load()
		}
		return sizes, err
	}
	r.gate.Open(parts)
	time.Sleep(15 * time.Second)
	for _, size := range []int{10_000, 0} {
		r.want("a write", r.write("k", size, ""), "")
		r.fill(300, func(i int) error {
			return r.transact(fmt.Sprint(size, i), deletion("absent"), &pb.Step{Kind: pb.Step_KIND_READ, Key: "k"})
		})
	}
	before := r.usage().LeaseAndReceiptBytes
	r.wantStamped("beside full receipts", "")
	if after := r.usage().LeaseAndReceiptBytes; after != before {
		r.t.Errorf("stamped keys have changed the receipts from %d to %d bytes", before, after)
	}
	more.Store(1 << 30)
	time.Sleep(6 * time.Second)
	r.want("a write that starts a measurement", r.write("k", 1, ""), "")
	time.Sleep(time.Second)
	r.wantStamped("beyond the allowance", full)
	r.want("a write without a key", r.write("k", 2, ""), "")
	_, err := r.acquire("leader", 0)
	r.want("a new lease", err, "")
}

// Garbage collection frees the allowance while the metadata store or a storage node is down.
func TestEndedRecordsDuringOutages(t *testing.T) {
	tier.Long(t)
	var set settings
	set.RecordsCount = true
	withQuotaAnd(t, set, func(r renter) {
		r.Coordinators[0].Metadata.Set(cluster.Rejected)
		r.fill(2000, func(i int) error { return r.write("k", 1, fmt.Sprint(i)) })
		time.Sleep(2 * cluster.IdempotencyTTL)
		r.want("a write without the metadata store", r.write("k", 1, "later"), "")
		r.Coordinators[0].Metadata.Set(cluster.Up)

		r.Nodes()[0].Crash()
		r.want("a write without a storage node", r.write("k", 1, "last"), "")
		time.Sleep(2 * cluster.IdempotencyTTL)
		if u := r.usage(); u.LeaseAndReceiptBytes != 0 || u.TombstoneBytes == 0 {
			t.Errorf("the usage is %v, want tombstones instead of records", u)
		}
	})
}

func TestReceiptsOfDeletionsAreBounded(t *testing.T) {
	withQuota(t, func(r renter) {
		r.want("a write", r.write("large", 60_000, ""), "")
		keys := numbered("k", 90)
		for _, key := range keys {
			r.want("a write", r.write(key, 1, ""), "")
		}
		r.fill(len(keys), func(i int) error {
			return r.transact(keys[i], deletion(keys[i]), &pb.Step{Kind: pb.Step_KIND_READ, Key: "large"})
		})
		r.want("a small receipt", r.transact("small", deletion(keys[89]), deletion("absent")), "")
		r.want("a receipt with the deleted value",
			r.transact("large", &pb.Step{Kind: pb.Step_KIND_READ, Key: "large"}, deletion("large")), "")
	})
}

func TestMSetAtTheQuotaIsAllOrNothing(t *testing.T) {
	withQuota(t, func(r renter) {
		v := strings.Repeat("v", quota*4/10)
		w := strings.Repeat("w", quota*4/10)
		r.redis.expect("MSET a "+v+" b "+v+" c "+v+" -> ERR "+full, "EXISTS a b c -> 0", "MSET a "+v+" b "+v+" -> OK")
		r.redis.expect("SET b "+v+" -> OK", "MSET a "+w+" b "+w+" -> OK",
			"GET b -> w", "MSET a 1 c "+v+v+" -> ERR "+full, "GET a -> w")
		many := []string{"MSET"}
		for _, key := range numbered("k", coord.MaxTransactionKeys+1) {
			many = append(many, key, v[:50])
		}
		r.redis.expectReply(many, "want at most 2500; if it need not be atomic")
		r.redis.expect("DBSIZE -> 2")
	})
}

func TestReceiptsOfAnOlderVersionDoNotCount(t *testing.T) {
	withQuota(t, func(r renter) {
		_, err := r.Engine().Writes.Update(r.Context(), coord.Free{}, coord.UpdateRequest{
			Tenant: cluster.Tenant, Key: coord.ReceiptKey("old"),
			Update: func(_ coord.State, now time.Time) (coord.Mutation, any) {
				return coord.Mutation{
					Kind: coord.MutationSet, Value: make([]byte, 2*allowance), Expires: now.Add(time.Hour).UnixNano(),
				}, nil
			},
		})
		must.Succeed(t, err)
		if got := r.usage().TransientBytes; got < 2*allowance {
			t.Errorf("%d transient bytes are shown, want the receipt's %d", got, 2*allowance)
		}
		r.want("a transaction", r.transact("new", &pb.Step{Kind: pb.Step_KIND_WRITE, Key: "k"}), "")
	})
}

func TestLocksLeaveFewTombstones(t *testing.T) {
	tier.Long(t)
	withQuota(t, func(r renter) {
		r.Nodes()[0].SetReach(cluster.Rejected) // With all replicas, the coordinator would drop what the locks leave.
		for round := range 10 {
			key := fmt.Sprint("k", round)
			steps := []*pb.Step{{Kind: pb.Step_KIND_INCREMENT, Key: key, Delta: 1}}
			const keys = 100
			for i := range keys {
				steps = append(steps, deletion(longName(keys*round+i)))
			}
			// Without a range, the transaction would need no locks.
			steps = append(steps, &pb.Step{Kind: pb.Step_KIND_READ_RANGE, Range: &pb.KeyRange{Prefix: "none/"}})
			r.want("a transaction", r.transact(key, steps...), "")
			r.want("a retry", r.transact(key, steps...), "")
			r.redis.expect("GET " + key + " -> 1")
		}
		if got := r.usage().TombstoneBytes; got == 0 || got > allowance*11/10 {
			t.Errorf("tombstones have %d bytes, want some, and at most about %d", got, allowance)
		}
	})
}

func TestTombstonesAreBounded(t *testing.T) {
	tier.Long(t)
	withQuota(t, func(r renter) {
		r.redis.expect("MSET a v b v c v -> OK", "SET expires v PX 1 -> OK")
		if got, want := r.usage().TombstoneBytes, int64(coord.HeadBytes+len("expires")); got != want {
			t.Errorf("an expired value leaves %d bytes of tombstones, want %d", got, want)
		}
		r.fill(4500, func(i int) error { return r.delete(longName(i)) })
		if got := r.usage().TombstoneBytes; got < 31*allowance {
			t.Errorf("tombstones are full at %d bytes, want about %d", got, 32*allowance)
		}
		r.redis.expect("SET "+longName(-1)+" v PX 1 -> ERR "+full, "SET a longer -> OK",
			"MULTI -> OK", "DEL b "+longName(-1)+" -> QUEUED", "EXEC -> [1]")
		r.want("a delete of an existing key", r.delete("c"), "")
		_, err := r.acquire(longName(0), 0)
		r.want("a new lease", err, "")
	})
}

func TestAStoredRejectionIsMarked(t *testing.T) {
	withRedis(t, settings{}, func(s *site, _ *redisClient) {
		api := pb.NewCoordinatorServiceClient(connectGRPC(s, "").(*grpcClient).conn)
		web := connectHTTP(s, "").(*httpClient)
		for _, want := range []bool{false, true} {
			_, err := api.IncrementKeyValue(s.Context(), &pb.IncrementKeyValueRequest{
				TenantId: cluster.Tenant, Key: "k", Delta: -1, Min: new(int64), IdempotencyKey: "once",
			})
			info := status.Convert(err).Details()[0].(*errdetails.ErrorInfo)
			if info.Reason != "OUT_OF_BOUNDS" || (info.Metadata["is_duplicate"] == "true") != want {
				t.Errorf("gRPC: %v, want is_duplicate %t", info, want)
			}
			response, err := web.open("POST", "/v1/tenants/"+cluster.Tenant+"/transactions",
				`{"then": [{"kind": "KIND_INCREMENT", "key": "k", "delta": -1, "min": 0}]}`,
				"Content-Type", "application/json", "Idempotency-Key", "once")
			must.Succeed(t, err)
			body, err := io.ReadAll(response.Body)
			must.Succeed(t, err)
			response.Body.Close()
			if !strings.Contains(string(body), "OUT_OF_BOUNDS") ||
				strings.Contains(string(body), `"is_duplicate":true`) != want {
				t.Errorf("HTTP: %s, want is_duplicate %t", body, want)
			}
		}
	})
}

func TestRecordsOfFailedConditionsCountWithTheirValues(t *testing.T) {
	var set settings
	set.RecordsCount = true
	withQuotaAnd(t, set, func(r renter) {
		r.want("a write", r.write("k", 4000, ""), "")
		r.fill(1000, func(i int) error {
			_, err := r.api.WriteKeyValue(r.Context(), &pb.WriteKeyValueRequest{
				TenantId:       cluster.Tenant,
				Key:            "k",
				IdempotencyKey: fmt.Sprint(i),
				Condition:      &pb.Condition{Test: &pb.Condition_Absent{Absent: true}},
			})
			if grpcResult(err).reason == "CONDITION_NOT_MET" {
				return nil
			}
			return err
		})
		if got := r.usage().LeaseAndReceiptBytes; got > allowance*12/10 {
			t.Errorf("the records have %d bytes, want about %d", got, allowance)
		}
	})
}
