package parity

import (
	"context"
	"runtime/debug"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/internal/wiring"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/fakemeter"
	"github.com/pairdb/coordinator/ops/test/support/must"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/limit"
)

// tagged is a document of 1 kB with 150 tags.
var tagged = `{"tags":["` + strings.Join(numbered("t", 150), `","`) + `"]}`

// withTags runs a test with an index on the tags under d/. The document tagged is stored as d/k, and the test gets the
// size that the nodes report for its entries.
func withTags(t *testing.T, test func(s *scale, entries int64)) {
	t.Parallel()
	withScale(t, 1<<40, func(s *scale) {
		s.createIndex("d/", "tags[]")
		plain := s.weigh(func() { s.store(coord.TypeString, []byte(tagged), "p/k") })
		indexed := s.weigh(func() { s.store(coord.TypeString, []byte(tagged), "d/k") })
		test(s, (indexed.kept-plain.kept)/int64(len(s.Nodes())))
	})
}

// putIfPresent is a conditional put with an idempotency key.
func (s *site) putIfPresent(key, value string) error {
	_, err := pb.NewCoordinatorServiceClient(dialGRPC(s)).WriteKeyValue(s.Context(), &pb.WriteKeyValueRequest{
		TenantId: cluster.Tenant, Key: key, Value: []byte(value), IdempotencyKey: "put",
		Condition: &pb.Condition{Test: &pb.Condition_Present{Present: true}},
	})
	return err
}

func TestEntriesCountForTheByteRate(t *testing.T) {
	withTags(t, func(s *scale, entries int64) {
		c := connectRedis(s.site, "").(*redisClient)
		c.expect("SET expiring 1 EX 1000 -> OK")
		const setAndGet = "redis.call('set',KEYS[1],ARGV[1]);redis.call('get',KEYS[2])"
		expand := strings.NewReplacer("DOC", tagged, "BOTH", setAndGet)
		for command, want := range map[string]int64{
			"SET d/k DOC": 1, "SET d/k DOC XX": 1, "SET d/k DOC KEEPTTL": 1, "MSET d/a DOC d/b DOC": 2,
			"EXPIRE d/k 500": 1, "PERSIST d/k": 1, "GETEX d/k EX 500": 1, "SETRANGE d/k 10 x": 1,
			"COPY p/k d/c": 1, "EVAL redis.call('expire',KEYS[1],500) 1 d/k": 1,
			"MSETNX d/x DOC y 1": 1, "GET d/k": 0, "DEL d/k": 0, "SET p/k DOC": 0,

			"RENAME d/k d/r":   2, // The TTL needs locks. The lock of d/k writes its entries, and so does d/r.
			"MSETNX d/k 1 m 1": 2, // The lock and the unlock each write the entries of the unchanged value.

			"EVAL BOTH 2 d/l expiring DOC": 1,
		} {
			c.expect("SET d/k " + tagged + " EX 1000 -> OK")
			words := strings.Fields(expand.Replace(command))
			// The values are far smaller than the entries, and vanish in the division.
			if got := s.weigh(func() { c.do(words...) }); got.charged/entries != want {
				t.Errorf("%s: %d bytes are charged, want %d times %d, and values", command, got.charged, want, entries)
			}
		}
	})
}

func TestEntriesAboveTheByteRateArePaidAfterwards(t *testing.T) {
	withTags(t, func(s *scale, entries int64) {
		// With a quota, the put waits for a slot, which a tenant in debt does not get.
		s.limit(coord.LimitsChange{BytesPerSecond: new(entries / 3), StoredBytes: new(int64(quota))})
		must.Succeed(t, s.putIfPresent("d/k", tagged))
		connectRedis(s.site, "").(*redisClient).expect("GET absent -> ERR RATE_LIMIT_EXCEEDED")
	})
}

func TestEntriesOfABatchLeaveAShareOfTheByteRate(t *testing.T) {
	withTags(t, func(s *scale, entries int64) {
		const count = 20
		s.limit(coord.LimitsChange{BytesPerSecond: new(5 * entries)})
		var done, refused int
		got := s.weigh(func() {
			var batch sync.WaitGroup
			batch.Go(func() { done = writeBatch(s.site, numbered("d/", count), tagged) })
			refused = s.refusedReads(5)
			batch.Wait()
		})
		if refused > 0 || done != count || got.charged < count*entries {
			t.Errorf("%d reads were refused, and %d keys are written for %d bytes", refused, done, got.charged)
		}
	})
}

// watchedUpdates passes each update to a function that may change it.
type watchedUpdates struct {
	entry.Transactions
	watch func(*coord.UpdateRequest, *coord.Meter)
}

func (w watchedUpdates) StartUpdate(
	ctx context.Context, meter coord.Meter, u coord.UpdateRequest, done func(coord.UpdateResult, error),
) {
	w.watch(&u, &meter)
	w.Transactions.StartUpdate(ctx, meter, u, done)
}

// withLargeDocument runs a test for a tenant with a quota, whose key d/k is large and indexed.
func withLargeDocument(t *testing.T, watch func(*coord.UpdateRequest, *coord.Meter), test func(renter)) {
	withQuota(t, func(r renter) {
		parts := wiring.Gate(r.Engine())
		parts.Transactions = watchedUpdates{parts.Transactions, watch}
		r.gate.Open(parts)
		r.createIndex("d/", "tags[]")
		r.want("the document", r.write("d/k", 2*coord.CheapBytes, ""), "")
		test(r)
	})
}

func TestQuotaParsesALargeValueInACPUSlot(t *testing.T) {
	var stack string
	noteStack := func(u *coord.UpdateRequest, _ *coord.Meter) {
		update := u.Update
		u.Update = func(found coord.State, now time.Time) (coord.Mutation, any) {
			stack = string(debug.Stack())
			return update(found, now)
		}
	}
	withLargeDocument(t, noteStack, func(r renter) {
		r.want("the put", r.putIfPresent("d/k", "{}"), "")
		if strings.Contains(stack, ".Done(") || !strings.Contains(stack, ".Compute(") {
			t.Errorf("the function runs in\n%s", stack)
		}
	})
}

func TestRetryOfAPutThatGotNoCPUSlotTakesEffect(t *testing.T) {
	var first sync.Once
	overloadOnce := func(_ *coord.UpdateRequest, m *coord.Meter) {
		first.Do(func() { *m = &fakemeter.Meter{NoCPU: limit.ErrNoMemory} })
	}
	withLargeDocument(t, overloadOnce, func(r renter) {
		r.want("the put", r.putIfPresent("d/k", "{}"), "OVERLOADED")
		r.want("its retry", r.putIfPresent("d/k", "{}"), "")
		r.redis.expect("GET d/k -> {}")
	})
}
