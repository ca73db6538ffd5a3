package parity

import (
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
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
			if deletes := name == "a range deletion" || name == "FLUSHDB"; deletes && limited == "bytes" {
				continue // A flush moves no values, and a transaction's bytes count at once.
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
