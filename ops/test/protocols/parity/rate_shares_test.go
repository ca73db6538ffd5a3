package parity

import (
	"context"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/tier"
	goclient "github.com/pairdb/coordinator/rpc/client"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// largeRequest works on some keys, which all have the value, and returns for how many it has succeeded.
type largeRequest func(s *site, keys []string, value string) int

func redisCommand(s *site, keys int, command ...string) int {
	if redisResult(connectRedis(s, "").(*redisClient).do(command...)).reason != "" {
		return 0
	}
	return keys
}

func writeBatch(s *site, keys []string, value string) (done int) {
	request := &pb.BatchWriteRequest{TenantId: cluster.Tenant}
	for _, key := range keys {
		request.Items = append(request.Items, &pb.BatchWriteItem{Key: key, Value: []byte(value)})
	}
	response, _ := pb.NewCoordinatorServiceClient(dialGRPC(s)).BatchWrite(s.Context(), request)
	for _, result := range response.GetResults() {
		if result.Status == nil {
			done++
		}
	}
	return done
}

var largeRequests = map[string]largeRequest{
	"BatchWrite": writeBatch,
	"BatchRead": func(s *site, keys []string, _ string) (done int) {
		request := &pb.BatchReadRequest{TenantId: cluster.Tenant, Keys: keys}
		response, _ := pb.NewCoordinatorServiceClient(dialGRPC(s)).BatchRead(s.Context(), request)
		for _, result := range response.GetResults() {
			if result.Status == nil {
				done++
			}
		}
		return done
	},
	"MGET": func(s *site, keys []string, _ string) int {
		return redisCommand(s, len(keys), append([]string{"MGET"}, keys...)...)
	},
	"MSET": func(s *site, keys []string, value string) int {
		command := []string{"MSET"}
		for _, key := range keys {
			command = append(command, key, value)
		}
		return redisCommand(s, len(keys), command...)
	},
	"FLUSHDB": func(s *site, keys []string, _ string) int { return redisCommand(s, len(keys), "FLUSHDB") },
	"a range deletion": func(s *site, _ []string, _ string) int {
		step := &pb.Step{Kind: pb.Step_KIND_DELETE_RANGE, Range: &pb.KeyRange{Prefix: "k"}}
		request := &pb.TransactRequest{TenantId: cluster.Tenant, Then: []*pb.Step{step}}
		response, err := pb.NewCoordinatorServiceClient(dialGRPC(s)).Transact(s.Context(), request)
		if err != nil {
			return 0
		}
		return int(response.Results[0].Deleted)
	},
}

// refusedReads reads a key five times a second for a while, and counts the rejections.
func (s *site) refusedReads(seconds int) (refused int) {
	c := connectRedis(s, "").(*redisClient)
	for range 5 * seconds {
		time.Sleep(200 * time.Millisecond)
		if redisResult(c.do("GET", "page")).reason != "" {
			refused++
		}
	}
	return refused
}

// Each large request needs seven seconds of the tenant's rate.
func TestLargeRequestLeavesAShareOfTheRates(t *testing.T) {
	const count = 140
	value := strings.Repeat("v", 10_000)
	limits := map[string]coord.LimitsChange{
		"operations":  {OperationsPerSecond: new(int64(20))},
		"concurrency": {OperationsPerSecond: new(int64(20)), Concurrency: new(int64(4))},
		"bytes":       {BytesPerSecond: new(int64(20 * len(value)))},
	}
	for name, request := range largeRequests {
		for limited, change := range limits {
			if name == "FLUSHDB" && limited == "bytes" {
				continue // A flush moves no values.
			}
			if limited == "concurrency" && name != "BatchWrite" {
				continue // All requests get their concurrency in the same way.
			}
			t.Run(name+"/"+limited, func(t *testing.T) {
				withRedis(t, settings{}, func(s *site, _ *redisClient) {
					keys := s.Fill("k", count, value)
					s.limit(change)
					var large sync.WaitGroup
					var done int
					large.Go(func() { done = request(s, keys, value) })
					refused := s.refusedReads(7)
					large.Wait()
					if refused > 0 || done != count {
						t.Errorf("%d reads were refused, and %d of %d keys are done", refused, done, count)
					}
				})
			})
		}
	}
}

// The batch is too long for its timeout, and its client repeats the rest at once.
func TestRepeatedBatchLeavesAShareOfTheRate(t *testing.T) {
	withRedis(t, settings{}, func(s *site, _ *redisClient) {
		s.limit(coord.LimitsChange{OperationsPerSecond: new(int64(20))})
		var large sync.WaitGroup
		large.Go(func() {
			for keys := numbered("k", 250); len(keys) > 0; time.Sleep(10 * time.Millisecond) {
				keys = keys[writeBatch(s, keys, "v"):]
			}
		})
		if refused := s.refusedReads(12); refused > 0 {
			t.Errorf("%d reads were refused", refused)
		}
		large.Wait()
	})
}

// Single reads ask for five times the rate, and so do the large requests of three clients.
func TestLargeAndSmallRequestsEachGetHalfOfTheRate(t *testing.T) {
	const rate, seconds = 20, 20
	withRedis(t, settings{}, func(s *site, c *redisClient) {
		s.limit(coord.LimitsChange{OperationsPerSecond: new(int64(rate))})
		end := time.Now().Add(seconds * time.Second)
		var clients sync.WaitGroup
		large := make([]int, 3)
		for i := range large {
			clients.Go(func() {
				for ; time.Now().Before(end); time.Sleep(3 * time.Millisecond) {
					large[i] += writeBatch(s, numbered("k", 30), "v")
				}
			})
		}
		small := 0
		for ; time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
			if redisResult(c.do("GET", "page")).reason == "" {
				small++
			}
		}
		clients.Wait()

		// The batches that run at the end may finish.
		batched := large[0] + large[1] + large[2]
		const total = rate * seconds
		if min(small, batched) < total*2/5 || small+batched > total+rate+3*30 {
			t.Errorf("%d single and %d batched operations, want about %d each", small, batched, total/2)
		}
	})
}

// The tenant pays for the deleted values afterwards, and may not delete another range meanwhile.
func TestRangeDeletionsKeepToTheByteRate(t *testing.T) {
	withRedis(t, settings{}, func(s *site, _ *redisClient) {
		deleteRange := largeRequests["a range deletion"]
		s.Fill("k", 10, strings.Repeat("v", 10_000))
		s.limit(coord.LimitsChange{BytesPerSecond: new(int64(20_000))})
		first := deleteRange(s, nil, "")
		writeBatch(s, []string{"k"}, "v")
		early := deleteRange(s, nil, "")
		time.Sleep(15 * time.Second)
		if late := deleteRange(s, nil, ""); first != 10 || early != 0 || late != 1 {
			t.Errorf("the deletions removed %d, %d and %d keys, want 10, 0 and 1", first, early, late)
		}
	})
}

// These jobs send single operations, so the coordinator cannot tell them from the tenant's other requests.
func TestBulkJobOfSingleOperationsLeavesAShareOfTheRate(t *testing.T) {
	tier.Long(t)
	const count, seconds = 300, 12
	jobs := map[string]func(context.Context, *goclient.Client, []string) error{
		"PutMany": func(ctx context.Context, c *goclient.Client, keys []string) error {
			values := map[string][]byte{}
			for _, key := range keys {
				values[key] = nil
			}
			return c.PutMany(ctx, values)
		},
		"GetMany": func(ctx context.Context, c *goclient.Client, keys []string) error {
			_, err := c.GetMany(ctx, keys)
			return err
		},
		"DeleteRange": func(ctx context.Context, c *goclient.Client, _ []string) error {
			_, err := c.DeleteRange(ctx, goclient.Range{Prefix: "k"})
			return err
		},
		"Backoff, as in the command line": func(ctx context.Context, c *goclient.Client, keys []string) error {
			stub := pb.NewCoordinatorServiceClient(c.Conn())
			var writes errgroup.Group
			for _, key := range keys {
				writes.Go(func() error {
					request := &pb.WriteKeyValueRequest{TenantId: cluster.Tenant, Key: key}
					for attempt := 1; ; attempt++ {
						_, err := stub.WriteKeyValue(ctx, request)
						if !goclient.Temporary(err) || goclient.Backoff(ctx, attempt, err) != nil {
							return err
						}
					}
				})
			}
			return writes.Wait()
		},
	}
	for name, job := range jobs {
		t.Run(name, func(t *testing.T) {
			withRedis(t, settings{}, func(s *site, _ *redisClient) {
				keys := s.Fill("k", count, "v")
				s.limit(coord.LimitsChange{OperationsPerSecond: new(int64(20))})
				options := goclient.Options{Tenant: cluster.Tenant}
				if name == "GetMany" {
					options.Level = goclient.All // At quorum, it refuses keys that take longer than one request.
				}
				c, err := goclient.New([]*grpc.ClientConn{dialGRPC(s)}, options)
				if err != nil {
					t.Fatal(err)
				}
				defer c.Close()

				var running sync.WaitGroup
				running.Go(func() { err = job(s.Context(), c, keys) })
				refused := s.refusedReads(seconds)
				running.Wait()
				if reads := 5 * seconds; err != nil || refused > reads/3 {
					t.Errorf("%d of %d reads were refused, and the job's error is %v", refused, reads, err)
				}
			})
		})
	}
}
