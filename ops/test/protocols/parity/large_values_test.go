package parity

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/ops/test/support/tier"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

const (
	mebibyte = 1 << 20
	// safeWay is the advice in the error of a transaction that would lose a value.
	safeWay = "read the key first, and then delete or write it if its version is unchanged"

	readJob   = "{'kind': 'KIND_READ', 'key': 'job/0'}"
	deleteJob = "{'kind': 'KIND_DELETE', 'key': 'job/0'}"
	readJobs  = "{LIST {'prefix': 'job/'}, 'include_values': true}"
	clearJobs = "{CLEAR {'prefix': 'job/'}}"
)

func then(steps ...string) string { return "'then': [" + strings.Join(steps, ", ") + "]" }

func (s *site) expectStored(key, want string) {
	s.t.Helper()
	if got := s.Get(key); got != want {
		s.t.Errorf("%s has %d bytes, want %d", key, len(got), len(want))
	}
}

func TestTransactionFailsInsteadOfLosingAValue(t *testing.T) {
	t.Parallel()
	for _, overHTTP := range []bool{false, true} {
		withRanges(t, overHTTP, func(s *rangeSite) {
			losing := []string{
				then(readJob, deleteJob),
				then(readJob, "{PUT 'job/0'}"),
				then(readJob, "{PUT 'job/0', 'expires_at_ms': 1}"),
				then(readJob, clearJobs),
				then(readJobs, deleteJob),
				then(readJobs, clearJobs),
				"'compare': [{'key': 'job/0', 'absent': true}], 'otherwise': [" + readJob + ", " + deleteJob + "]",
			}
			job := strings.Repeat("j", 65<<10)
			s.Put("job/0", job)
			for i, body := range losing {
				s.expectRefusal(body, fmt.Sprint("key ", i), safeWay)
			}
			s.expectStored("job/0", job)

			job = strings.Repeat("j", 4*mebibyte)
			s.Put("job/0", job)
			s.expectRefusal(then(readJob, deleteJob), "", safeWay)
			s.expectRefusal(then(readJobs, clearJobs), "", safeWay)
			s.expectStored("job/0", job)
		})
	}
}

func TestTransactionFailsInsteadOfLosingSomeOfManyValues(t *testing.T) {
	t.Parallel()
	withRanges(t, false, func(s *rangeSite) {
		job := strings.Repeat("j", 1000)
		keys := s.Fill("job/", 100, job)
		s.expectRefusal(then(readJobs, clearJobs), "pop", safeWay)
		for _, key := range keys {
			s.expectStored(key, job)
		}
	})
}

func TestRemovedValueIsReturnedFirstAndAgainInAReplay(t *testing.T) {
	t.Parallel()
	withRanges(t, false, func(s *rangeSite) {
		job := strings.Repeat("j", 40<<10)
		s.Put("settings", job)
		s.Put("job/0", job)
		body := then("{'kind': 'KIND_READ', 'key': 'settings'}", readJob, readJob, deleteJob)
		for _, duplicate := range []bool{false, true} {
			response, r := s.send(body, "pop")
			must.Succeed(s.t, r.err())
			settings := response.Results[0]
			first := response.Results[1]
			second := response.Results[2]
			if settings.ValueOmitted != duplicate || string(first.Value) != job || second.ValueOmitted != duplicate {
				s.t.Errorf("got values of %d, %d and %d bytes, want only the second in a duplicate",
					len(settings.Value), len(first.Value), len(second.Value))
			}
			if response.IsDuplicate != duplicate {
				s.t.Errorf("is_duplicate is %t, want %t", response.IsDuplicate, duplicate)
			}
		}
	})
}

func TestFirstValuesOfARangeGetTheRoom(t *testing.T) {
	t.Parallel()
	withRanges(t, false, func(s *rangeSite) {
		s.Fill("job/", 100, strings.Repeat("j", 1000))
		job := strings.Repeat("J", 10<<10)
		s.Put("job/0", job)
		response, r := s.send(then(readJobs, deleteJob), "pop")
		must.Succeed(s.t, r.err())
		if first := response.Results[0].Entries[0]; string(first.Value) != job {
			s.t.Errorf("%s has %d bytes, want %d", first.Key, len(first.Value), len(job))
		}
	})
}

func TestRemovedValueAtTheEndOfARangeGetsTheRoom(t *testing.T) {
	t.Parallel()
	withRanges(t, false, func(s *rangeSite) {
		job := strings.Repeat("j", 1000)
		s.Fill("job/", 100, job)
		response, r := s.send(then(readJobs, "{CLEAR {'prefix': 'job/', 'reverse': true, 'limit': 1}}"), "pop")
		must.Succeed(s.t, r.err())
		if last := response.Results[0].Entries[99]; string(last.Value) != job {
			s.t.Errorf("%s has %d bytes, want %d", last.Key, len(last.Value), len(job))
		}
		s.expectStored("job/99", "")
	})
}

func TestSharedRequestLosesNoValue(t *testing.T) {
	withRedis(t, settings{stamps: true}, func(s *site, _ *redisClient) {
		job := strings.Repeat("j", 65<<10)
		s.Put("job/0", job)
		s.Until("the coordinator sends its time", func() bool { return s.gate.TimeMs() != 0 })
		pop := strings.ReplaceAll("'op': 'transact', 'transaction': {"+then(readJob, deleteJob)+"}", "'", `"`)
		results := connectHTTP(s, "").(*httpClient).gather(
			fmt.Sprintf(`{%s, "idempotency_key": "explicit"}`, pop),
			fmt.Sprintf(`{%s, "idempotency_key": "stamped", "stamp_ms": %d}`, pop, s.gate.TimeMs()))
		for i, r := range results {
			if r.Error.Reason != "INVALID_REQUEST" || r.Error.Outcome != "not_applied" {
				s.t.Errorf("call %d: got %+v, want a refusal", i, r.Error)
			}
		}
		s.expectStored("job/0", job)
	})
}

func TestRedisCommandsReturnTheLargeValuesThatTheyRemove(t *testing.T) {
	withRedis(t, settings{}, func(s *site, c *redisClient) {
		job := strings.Repeat("j", mebibyte)
		set := []string{"SET", "k", job}
		push := []string{"RPUSH", "k", job}
		for _, commands := range [][][]string{
			{set, {"GETDEL", "k"}},
			{set, {"GETSET", "k", "v"}},
			{set, {"SET", "k", "v", "GET"}},
			{set, {"MULTI"}, {"GET", "k"}, {"DEL", "k", "other"}, {"EXEC"}},
			{set, {"EVAL", "return redis.call('getdel', KEYS[1])", "1", "k"}},
			{push, {"LPOP", "k"}},
		} {
			c.do("DEL", "k")
			replies := c.pipeline(commands...)
			if got := fmt.Sprint(replies[len(replies)-1]); !strings.Contains(got, job) {
				s.t.Errorf("%q: got %.100s, want the value", commands[1:], got)
			}
		}
	})
}

// fillMemory uses up the tenant's share of the memory, until the result is called.
func (s *site) fillMemory() (release func()) {
	const all = 1 << 30
	account := s.gate.Limiter().Account(cluster.Tenant)
	account.Hold(all)
	return func() { account.Hold(-all) }
}

func TestScriptThatHasCommittedGetsItsReplyWithoutMemory(t *testing.T) {
	withRedis(t, settings{}, func(s *site, c *redisClient) {
		c.expect("MSET open 1 job pear -> OK")
		defer s.fillMemory()()
		// The first key is only read, so the transaction declares no write.
		const take = "if redis.call('get', 'open') then return redis.call('getdel', 'job') end"
		c.expectReply([]string{"EVAL", take, "0"}, "pear")
	})
}

func TestFailedListingKeepsTheValuesThatItsBlockHasRemoved(t *testing.T) {
	withRedis(t, settings{}, func(s *site, c *redisClient) {
		s.Fill(strings.Repeat("k", 1000), 100, "v") // The reply to KEYS needs memory.
		s.Put("job", "pear")
		defer s.fillMemory()()
		for _, row := range []struct{ command, want string }{
			{"PERSIST", "ERR the block has run, except for command 2"},
			{"GETDEL", "[pear ERR the block has run, except for command 2"},
		} {
			if got := c.block([]string{row.command, "job"}, []string{"KEYS", "*"}); !strings.HasPrefix(got, row.want) {
				s.t.Errorf("%s: got %.200s, want %s", row.command, got, row.want)
			}
		}
	})
}

func TestLimitsAreCheckedBeforeValuesAreRewritten(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	withScale(t, 1<<40, func(s *scale) {
		keys := numbered("job/", 40)
		s.store(coord.TypeString, make([]byte, mebibyte), keys...)
		rpc := pb.NewCoordinatorServiceClient(dialGRPC(s.site))

		all := &pb.KeyRange{Prefix: "job/"}
		few := &pb.KeyRange{Prefix: "job/", Limit: 5}
		read := func(r *pb.KeyRange) *pb.Step {
			return &pb.Step{Kind: pb.Step_KIND_READ_RANGE, Range: r, IncludeValues: true}
		}
		remove := func(r *pb.KeyRange) *pb.Step { return &pb.Step{Kind: pb.Step_KIND_DELETE_RANGE, Range: r} }
		onEach := func(keys []string, kind pb.Step_Kind, value []byte) (steps []*pb.Step) {
			for _, key := range keys {
				steps = append(steps, &pb.Step{Kind: kind, Key: key, Value: value})
			}
			return steps
		}
		const response = 4 * mebibyte
		for _, row := range []struct {
			name    string
			steps   []*pb.Step
			refusal string // refusal is a part of the error, or empty for a success.
			fetched int64  // fetched bounds the bytes that each replica returns.
		}{
			{"reading the range", []*pb.Step{read(all)}, "", response},
			{"deleting the range", []*pb.Step{remove(all)}, "32 MiB", 0},
			{"reading and deleting the range", []*pb.Step{read(all), remove(all)}, safeWay, response},
			{"reading and deleting a part", []*pb.Step{read(few), remove(few)}, safeWay, response},
			{"deleting each key", onEach(keys, pb.Step_KIND_DELETE, nil), "32 MiB", 40 * mebibyte},
			{"writing too much", onEach(keys[:9], pb.Step_KIND_WRITE, make([]byte, mebibyte)), "8 MiB", 9 * mebibyte},
		} {
			var r result
			got := s.weigh(func() {
				_, err := rpc.Transact(s.Context(), &pb.TransactRequest{TenantId: cluster.Tenant, Then: row.steps})
				r = grpcResult(err)
			})
			refused := r.reason == "INVALID_REQUEST" && r.outcome == "not_applied"
			if refused != (row.refusal != "") || !strings.Contains(r.message, row.refusal) {
				s.t.Errorf("%s: got %+v, want the refusal %q", row.name, r, row.refusal)
			}
			const records = 4 << 10 // The transaction's record is written and read in any case.
			if got.written > records || got.fetched > 3*row.fetched+records {
				s.t.Errorf("%s: %d bytes written and %d fetched", row.name, got.written, got.fetched)
			}
		}
	})
}

// crowded is a replica whose queue rejects a large value while several others are waiting.
type crowded struct {
	coord.Replica
	waiting *atomic.Int32
}

func (c crowded) Do(call *coord.Call) {
	if len(call.Version.Value) < largeBytes {
		c.Replica.Do(call)
		return
	}
	const room = 8
	if c.waiting.Add(1) > room {
		c.waiting.Add(-1)
		call.Finish(coord.ErrReplicaRejected)
		return
	}
	time.AfterFunc(time.Millisecond, func() {
		c.waiting.Add(-1)
		c.Replica.Do(call)
	})
}

func TestRangeLocksFewLargeValuesAtOnce(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	withRanges(t, false, func(s *rangeSite) {
		s.Fill("job/", 30, strings.Repeat("j", 2*largeBytes))
		for _, n := range s.Nodes() {
			n.Intercept(crowded{n.Store(), new(atomic.Int32)})
		}
		s.expect(then(clearJobs), "", "true deleted=30 last=job/9 version=true")
	})
}

func TestLargeValueAmongManyKeysIsLockedAndChanged(t *testing.T) {
	withRedis(t, settings{}, func(s *site, c *redisClient) {
		keys := s.Fill("k", 100, "v")
		s.Put(keys[0], strings.Repeat("v", mebibyte))
		if got := c.block(slices.Concat([]string{"DEL"}, keys)); got != "[100]" {
			s.t.Errorf("got %s, want 100 deletions", got)
		}
		c.expect("EXISTS " + keys[0] + " -> 0")
	})
}

func TestDeleteLocksFewLargeValuesAtOnce(t *testing.T) {
	withRedis(t, settings{}, func(s *site, c *redisClient) {
		keys := s.Fill("job/", 30, strings.Repeat("j", 2*largeBytes))
		for _, n := range s.Nodes() {
			n.Intercept(crowded{n.Store(), new(atomic.Int32)})
		}
		c.expect("DEL " + strings.Join(keys, " ") + " -> 30")
	})
}
