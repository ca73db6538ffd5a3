//go:build hostile

package hostile

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/pairdb/coordinator/ops/test/support/must"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

const (
	workers    = 8 // Each worker sends one costly request after another.
	setMembers = 60_000
	slowdown   = 3 // The other tenant's median read may take this many times longer than without an attack.
)

// costly is a valid request of the tenant "bad" that is much cheaper to send than to serve.
type costly struct {
	name       string
	overBudget bool // overBudget is set if the request always exceeds its work budget, and so never succeeds.
	send       func(ctx context.Context, worker int) error
}

func costlyRequests(r *redis.Client, g pb.CoordinatorServiceClient) []costly {
	read := func(key string, steps int, idempotencyKey string, more ...*pb.Step) *pb.TransactRequest {
		then := slices.Repeat([]*pb.Step{{Kind: pb.Step_KIND_READ, Key: key}}, steps)
		return &pb.TransactRequest{TenantId: "bad", Then: append(then, more...), IdempotencyKey: idempotencyKey}
	}
	return []costly{
		{
			"computed values", false,
			func(ctx context.Context, i int) error { return r.SetRange(ctx, largeKey(i), 0, rand.Text()).Err() },
		},
		{"receipts", false, func(ctx context.Context, i int) error {
			_, err := g.Transact(ctx,
				read("receipt", 1, rand.Text(), &pb.Step{Kind: pb.Step_KIND_DELETE, Key: fmt.Sprint("absent-", i)}))
			return err
		}},
		{"set updates", false, func(ctx context.Context, _ int) error { return r.SAdd(ctx, "set", 0).Err() }},
		{"sets as JSON", false, func(ctx context.Context, _ int) error {
			_, err := g.ReadKeyValue(ctx, &pb.ReadKeyValueRequest{TenantId: "bad", Key: "set"})
			return err
		}},
		{"short scripts", false, func(ctx context.Context, i int) error {
			return r.Eval(ctx, "for i = 1, 5000 do end return redis.call('INCR', KEYS[1])",
				[]string{fmt.Sprint("counter-", i)}).Err()
		}},
		{
			"endless scripts", true,
			func(ctx context.Context, _ int) error { return r.Eval(ctx, "while true do end", nil).Err() },
		},
		// This request comes last, because its debt in the byte rate would get all later requests refused.
		{"4,096 reads", true, func(ctx context.Context, _ int) error {
			_, err := g.Transact(ctx, read("hash", 4096, ""))
			return err
		}},
	}
}

// One tenant sends the costliest requests that the tenant's limits permit. The other tenant's reads stay fast.
func TestCostlyRequests(t *testing.T) {
	target := startTarget(t)
	service := target.Dial()
	ctx := withToken(t.Context(), target.token("bad"))
	r := redis.NewClient(&redis.Options{
		Addr: target.Redis, Password: target.token("bad"), MaxRetries: -1, ReadTimeout: patience, PoolSize: workers,
	})
	defer r.Close()
	members := make([]any, setMembers)
	for i := range members {
		members[i] = i
	}
	must.Succeed(t, r.SAdd(ctx, "set", members...).Err())
	must.Succeed(t, r.HSet(ctx, "hash", "field", uploaded[:720_000]).Err())
	must.Succeed(t, r.Set(ctx, "receipt", uploaded[:60_000], 0).Err())
	_, err := service.SetTenantLimits(withToken(t.Context(), target.token("*", "admin")), &pb.SetTenantLimitsRequest{
		TenantId:            "bad",
		OperationsPerSecond: new(int64(500)),
		BytesPerSecond:      new(int64(10 << 20)),
		StoredBytes:         new(int64(64 << 20)),
	})
	must.Succeed(t, err)
	good := target.newCustomer(t)
	defer good.close()
	requests := costlyRequests(r, service)
	duration := max(*attackTime/time.Duration(len(requests)), time.Second)
	idle := good.medianRead(t, duration)
	for _, request := range requests {
		ctx, stop := context.WithCancel(ctx)
		var running sync.WaitGroup
		var served, refused atomic.Int64
		for i := range workers {
			running.Go(func() {
				for ctx.Err() == nil {
					if request.send(ctx, i) == nil {
						served.Add(1)
					} else {
						refused.Add(1)
						time.Sleep(20 * time.Millisecond)
					}
				}
			})
		}
		median := good.medianRead(t, duration)
		stop()
		running.Wait()
		t.Logf("%-16s %5d served, %5d refused; the other tenant's median read: %v (%v when idle)",
			request.name, served.Load(), refused.Load(), median, idle)
		if served.Load() == 0 && !request.overBudget {
			t.Errorf("%s: all requests were refused, so the attack shows nothing", request.name)
		}
		if median > slowdown*idle {
			t.Errorf("%s: the other tenant's median read takes more than %d times as long", request.name, slowdown)
		}
	}
}

// medianRead reads at a steady pace, so that fast periods do not outweigh slow periods.
func (g *customer) medianRead(t *testing.T, duration time.Duration) time.Duration {
	var took []time.Duration
	for end := time.Now().Add(duration); time.Now().Before(end); time.Sleep(5 * time.Millisecond) {
		began := time.Now()
		if _, err := g.kept["grpc"].get(t.Context(), "k"); err != nil {
			t.Errorf("the other tenant: %v", err)
		}
		took = append(took, time.Since(began))
	}
	slices.Sort(took)
	return took[len(took)/2]
}
