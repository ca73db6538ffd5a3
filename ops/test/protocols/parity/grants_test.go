package parity

import (
	"context"
	"crypto/sha1"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/keyname"
	"github.com/pairdb/coordinator/ops/internal/certs"
	"github.com/pairdb/coordinator/ops/internal/wiring"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/ring"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/listing"
	"github.com/pairdb/coordinator/rpc/entry/pagetoken"
	"github.com/pairdb/coordinator/rpc/entry/scriptstore"
)

const forbidden = "FORBIDDEN"

// attack runs a test with a token that writes under "in/" and reads under "ro/". Other keys must keep their values.
func attack(t *testing.T, test func(s *site, token string)) {
	t.Parallel()
	cluster.InVirtualTime(t, func(t *testing.T) {
		s := newGuardedSite(t)
		s.Put("in/pointer", "out/k")
		s.Put("ro/k", "public")
		s.Put("out/k", "secret")
		test(s, s.sign(granting("write:in/", "read:ro/")))
		if s.Get("ro/k") != "public" || s.Get("out/k") != "secret" || s.Get("in/never") != "" {
			t.Error("a forbidden request has had an effect")
		}
	})
}

func (s *site) wantReason(request any, err error, reason string) {
	s.t.Helper()
	if grpcResult(err).reason != reason {
		s.t.Errorf("%v: %v, want %q", request, err, reason)
	}
}

func TestGrantsOverRedis(t *testing.T) {
	attack(t, func(s *site, token string) {
		c := dialRedis(s)
		c.do("AUTH", token)
		for _, step := range [][2]string{
			{"MSET in/never 1 ro/k 1", forbidden},
			{"DEL in/pointer out/k", forbidden},
			{"MGET in/pointer ro/k", "[out/k public]"},
			{"MGET ro/k out/k", forbidden},
			{"GET in", forbidden},
			{"COPY ro/k in/copy", "1"},
			{"COPY out/k in/never", forbidden},
			{"RENAME ro/k in/never", forbidden},
			{"SUNIONSTORE in/set ro/set", "0"},
			{"MULTI; SET in/never 1; GET out/k; EXEC", forbidden},
			{"WATCH ro/k; MULTI; SET in/k 1; GET ro/k; EXEC", "[OK public]"},
			{"WATCH out/k; MULTI; SET in/never 1; EXEC", "EXECABORT"},
			{"MULTI; SET in/never 1; FLUSHALL", forbidden},
			{"EXEC", "EXECABORT"},
			{"EVAL return(redis.call('get',KEYS[1])) 1 ro/k", "public"},
			{"EVAL return(redis.pcall('get',redis.call('get','in/pointer'))) 0", forbidden},
			{"EVAL redis.call('set','ro/k',redis.call('get','ro/k')..'!') 0", forbidden},
			{"EVAL redis.call('set','in/never',1)redis.pcall('del','ro/k') 0", forbidden},
			{"EVAL return(redis.call('keys','*')) 0", forbidden},
			{"EVAL return(redis.call('keys','ro/*')) 0", "[ro/k]"},
			{"KEYS in*", forbidden},
			{"KEYS [io]*", forbidden},
			{"SCAN 0 MATCH ro/*", "[0 [ro/k]]"},
			{"SET in/\xff\x00 1", "OK"},
			{"SET \x01db\x021in/k 1", forbidden},
			{"SCRIPT FLUSH", forbidden},
			{"INFO keyspace", forbidden},
			{"SELECT 11; SET in/k 1; KEYS in/*", "[in/k]"},
			{"SET ro/k 1", forbidden},
			{"DBSIZE", forbidden},
		} {
			var reply string
			for command := range strings.SplitSeq(step[0], ";") {
				reply = fmt.Sprint(c.do(strings.Fields(command)...))
			}
			if !strings.Contains(reply, step[1]) || strings.Contains(reply, "secret") {
				s.t.Errorf("%q: %s, want %s", step[0], reply, step[1])
			}
		}
		if info := c.do("INFO").(string); strings.Contains(info, "Keyspace") {
			s.t.Errorf("INFO counts keys: %s", info)
		}
	})
}

func TestGrantsDisplaceNoLoadedScript(t *testing.T) {
	attack(t, func(s *site, _ string) {
		const source = "return 1"
		bucket := coord.ScriptsKey(fmt.Sprintf("%x", sha1.Sum([]byte(source)))[0])
		for _, c := range []struct {
			grant string
			from  int
		}{{"read:", 0}, {"write:in/", int(scriptstore.FromEval)}, {"write:", int(scriptstore.FromLoad)}} {
			redis := connectRedis(s, s.sign(granting(c.grant))).(*redisClient)
			reply := redis.do("EVALSHA", redis.do("SCRIPT", "LOAD", source).(string), "0")
			if from := int((s.Get(bucket) + "\x00")[0] >> 3); from != c.from || reply != "1" {
				s.t.Errorf("%s: the script is stored as field %d, want %d, and returns %v",
					c.grant, from, c.from, reply)
			}
		}
	})
}

func stepOn(kind pb.Step_Kind, key string) []*pb.Step { return []*pb.Step{{Kind: kind, Key: key}} }

func TestGrantsInTransactions(t *testing.T) {
	attack(t, func(s *site, token string) {
		c := connectGRPC(s, token).(*grpcClient)
		present := func(key string) []*pb.Comparison {
			return []*pb.Comparison{{Key: key, Test: &pb.Comparison_Present{Present: true}}}
		}
		never := stepOn(pb.Step_KIND_WRITE, "in/never")
		onRange := func(kind pb.Step_Kind, r *pb.KeyRange) []*pb.Step { return []*pb.Step{{Kind: kind, Range: r}} }
		const read, drop = pb.Step_KIND_READ_RANGE, pb.Step_KIND_DELETE_RANGE
		anyKey := []*pb.Comparison{{Range: &pb.KeyRange{}, Test: &pb.Comparison_Present{Present: true}}}
		for r, reason := range map[*pb.TransactRequest]string{
			{Then: onRange(read, &pb.KeyRange{Start: "ro/", End: "ro0"})}:        "",
			{Then: onRange(drop, &pb.KeyRange{Prefix: "in/p"})}:                  "",
			{Then: onRange(read, &pb.KeyRange{Start: "in/", Limit: 1})}:          forbidden,
			{Then: never, Otherwise: onRange(drop, &pb.KeyRange{Prefix: "ro/"})}: forbidden,
			{Compare: anyKey, Then: never}:                                       forbidden,
			{Compare: []*pb.Comparison{{Lease: "ro/l", FencingToken: 1}}}:        "",
			{Compare: []*pb.Comparison{{Lease: "out/l", FencingToken: 1}}}:       forbidden,
			{Compare: present("ro/k"), Then: stepOn(pb.Step_KIND_WRITE, "in/k")}: "",
			{Then: stepOn(pb.Step_KIND_READ, "ro/k")}:                            "",
			{Compare: present("out/k"), Then: never}:                             forbidden,
			{Then: never, Otherwise: stepOn(pb.Step_KIND_READ, "out/k")}:         forbidden,
			{Then: never, Otherwise: stepOn(pb.Step_KIND_DELETE, "ro/k")}:        forbidden,
		} {
			r.TenantId = cluster.Tenant
			_, err := c.stub.Transact(c.ctx, r)
			s.wantReason(r, err, reason)
		}
	})
}

func TestGrantsHaveTheirOwnReceipts(t *testing.T) {
	attack(t, func(s *site, token string) {
		whole := s.sign(granting("write:"))
		renewed := s.sign(granting("write:more/", "write:in/"))
		for i, step := range []struct {
			token, key, reason string
			duplicate          bool
		}{
			{token: token, key: "in/a"},
			{token: whole, key: "out/a"},
			{token: s.sign(granting("write:more/")), key: "more/a"},
			{token: token, key: "out/a", reason: forbidden},
			{token: renewed, key: "in/a", duplicate: true},
			{token: s.sign(certs.Token{Tenants: []string{"*"}}), key: "out/a", duplicate: true},
			{token: token, key: "in/b", reason: "IDEMPOTENCY_KEY_CONFLICT"},
		} {
			c := connectGRPC(s, step.token).(*grpcClient)
			response, err := c.stub.Transact(c.ctx, &pb.TransactRequest{
				TenantId: cluster.Tenant, IdempotencyKey: "order-1", Then: stepOn(pb.Step_KIND_WRITE, step.key),
			})
			s.wantReason(i, err, step.reason)
			if response.GetIsDuplicate() != step.duplicate {
				s.t.Errorf("step %d: %v", i, response)
			}
		}
	})
}

func TestRetryUnderAnotherGrantIsRefused(t *testing.T) {
	attack(t, func(s *site, token string) {
		tokens := []string{token, s.sign(granting("write:")), s.sign(granting("write:in/n"))}
		for i, first := range tokens {
			key := fmt.Sprint("in/n", i)
			add := &pb.TransactRequest{
				TenantId: cluster.Tenant, IdempotencyKey: key,
				Then: []*pb.Step{{Kind: pb.Step_KIND_INCREMENT, Key: key, Delta: 5}},
			}
			send := func(token string) error {
				c := connectGRPC(s, token).(*grpcClient)
				return errOf(c.stub.Transact(c.ctx, add))
			}
			must.Succeed(s.t, send(first))
			for j, other := range tokens {
				if j != i {
					s.wantReason(fmt.Sprint("token ", j, " after ", i), send(other), "IDEMPOTENCY_KEY_CONFLICT")
				}
			}
			must.Succeed(s.t, send(first))
			if got := s.Get(key); got != "5" {
				s.t.Errorf("%s is %s, want 5", key, got)
			}
		}
	})
}

func TestGrantOccupiesNoIdempotencyKeyOfAWiderTransaction(t *testing.T) {
	attack(t, func(s *site, token string) {
		narrow := connectGRPC(s, token).(*grpcClient)
		whole := connectGRPC(s, s.sign(granting("write:"))).(*grpcClient)
		req := &pb.TransactRequest{
			TenantId: cluster.Tenant, IdempotencyKey: "order-1", Then: stepOn(pb.Step_KIND_WRITE, "in/a"),
		}
		must.Value(narrow.stub.Transact(narrow.ctx, req))(s.t)
		req.Then = append(req.Then, stepOn(pb.Step_KIND_WRITE, "out/a")...)
		if response, err := whole.stub.Transact(whole.ctx, req); err != nil || response.IsDuplicate {
			s.t.Errorf("the wider transaction returns %v: %v", response, err)
		}
	})
}

func TestListingLiesWithinOneGrant(t *testing.T) {
	attack(t, func(s *site, token string) {
		c := connectGRPC(s, token).(*grpcClient)
		byToken := pagetoken.ForKeys(&coord.KeysRequest{Tenant: cluster.Tenant}, new(coord.Cursor))
		for r, reason := range map[*pb.ListKeysRequest]string{
			{Prefix: "in/", After: "z", Reverse: true, Delimiter: "/", IncludeMetadata: true}: "",

			{Delimiter: "/"}:                               forbidden,
			{After: "in/"}:                                 forbidden,
			{Prefix: "in/", Start: "a", End: "z"}:          "",
			{Prefix: "in/", PageToken: byToken}:            "",
			{Start: "in/", End: "in0"}:                     "",
			{Start: "in/a", End: "in/z", Reverse: true}:    "",
			{Start: "in/", End: "in0", PageToken: byToken}: "INVALID_REQUEST",
			{}:                          forbidden,
			{Prefix: "in"}:              forbidden,
			{Start: "in/"}:              forbidden,
			{Start: "in", End: "in0"}:   forbidden,
			{Start: "in/", End: "in00"}: forbidden,
			{Start: "in/", End: "in1"}:  forbidden,
			{Start: "in/", End: "ro/z"}: forbidden,
		} {
			r.TenantId = cluster.Tenant
			page, err := c.stub.ListKeys(c.ctx, r)
			s.wantReason(r, err, reason)
			if err == nil && !slices.Equal(page.Keys, []string{"in/pointer"}) {
				s.t.Errorf("%v: %v", r, page)
			}
		}
	})
}

// A node ends a page in the order of tokens after many thousand keys, whether or not they have the prefix.
// Here it does so after three.
func TestCursorsNameNoForeignKey(t *testing.T) {
	attack(t, func(s *site, token string) {
		foreign := append(s.Fill("out/", 40, "secret"), "out/k", "ro/k")
		want := append(s.Fill("in/", 6, "1"), "in/pointer")
		e := wiring.Gate(s.Engine())
		list := e.Keys
		e.Keys = func(ctx context.Context, meter coord.Meter, r coord.KeysRequest) (coord.KeysPage, error) {
			prefix := r.Prefix
			r.Prefix = ""
			r.Limit = 3
			page, err := list(ctx, meter, r)
			page.Keys = slices.DeleteFunc(page.Keys, func(key string) bool { return !strings.HasPrefix(key, prefix) })
			return page, err
		}
		s.gate.Open(e)

		c := connectGRPC(s, token).(*grpcClient)
		request := &coord.KeysRequest{Tenant: cluster.Tenant}
		var listed, scanned []string
		for after := new(coord.Cursor); after != nil; {
			page, err := c.stub.ListKeys(c.ctx, &pb.ListKeysRequest{
				TenantId: cluster.Tenant, Prefix: "in/", PageToken: pagetoken.ForKeys(request, after),
			})
			must.Succeed(s.t, err)
			listed = append(listed, page.Keys...)
			opened := must.Value(s.gate.OpenPageToken(cluster.Tenant, page.NextPageToken))(s.t)
			after, err = pagetoken.ParseKeys(request, opened)
			must.Succeed(s.t, err)
			reveals := func(key string) bool {
				return after != nil && (after.Key == key || after.Token == plainToken(cluster.Tenant, key))
			}
			if slices.ContainsFunc(foreign, reveals) {
				s.t.Errorf("a page token names %v", after)
			}
		}
		redis := connectRedis(s, token).(*redisClient)
		for cursor := "00"; cursor != "0"; {
			reply := redis.do("SCAN", cursor, "MATCH", "in/*").([]any)
			cursor = reply[0].(string)
			for _, key := range reply[1].([]any) {
				scanned = append(scanned, key.(string))
			}
		}
		slices.Sort(listed)
		slices.Sort(scanned)
		if !slices.Equal(listed, want) || !slices.Equal(scanned, want) {
			s.t.Errorf("listed %v and scanned %v, want %v", listed, scanned, want)
		}
	})
}

func TestForeignResumeTokenKeepsThePrefix(t *testing.T) {
	attack(t, func(s *site, token string) {
		watch := func(
			token string, r *pb.WatchKeysRequest, done func(*pb.WatchKeysResponse) bool,
		) *pb.WatchKeysResponse {
			c := connectGRPC(s, token).(*grpcClient)
			ctx, cancel := context.WithCancel(c.ctx)
			defer cancel()
			r.TenantId = cluster.Tenant
			stream, err := c.stub.WatchKeys(ctx, r)
			must.Succeed(s.t, err)
			for {
				update, err := stream.Recv()
				must.Succeed(s.t, err)
				if done(update) {
					return update
				}
			}
		}
		first := watch(s.sign(granting("read:")), &pb.WatchKeysRequest{FromNow: true},
			func(u *pb.WatchKeysResponse) bool { return u.ResumeToken != "" })
		s.Put("out/new", "secret")
		s.Put("in/new", "1")
		next := watch(token, &pb.WatchKeysRequest{Prefix: "in/n", ResumeToken: first.ResumeToken},
			func(u *pb.WatchKeysResponse) bool { return len(u.Changes) > 0 })
		if len(next.Changes) != 1 || next.Changes[0].Key != "in/new" {
			s.t.Errorf("the watch sends %v", next)
		}
	})
}

func TestGrantsOnLeases(t *testing.T) {
	attack(t, func(s *site, token string) {
		c := connectGRPC(s, token).(*grpcClient)
		for _, name := range []string{"ro/l", "out/l", keyname.Stored(1, "in/l")} {
			_, err := c.stub.AcquireLease(c.ctx, &pb.AcquireLeaseRequest{
				TenantId: cluster.Tenant, Name: name, WaitMs: 100,
			})
			s.wantReason(name, err, forbidden)
		}
	})
}

func TestOnlyReadersOfAllKeysSeeTheUsage(t *testing.T) {
	attack(t, func(s *site, _ string) {
		for kind, want := range map[string]bool{"tenant": true, "read all": true, "monitor": true, "write": false} {
			c := connectGRPC(s, s.sign(tokenKinds[kind].claims)).(*grpcClient)
			limits, err := c.stub.GetTenantLimits(c.ctx, &pb.GetTenantLimitsRequest{TenantId: cluster.Tenant})
			if err != nil || (limits.StoredBytes != nil) != want {
				s.t.Errorf("%s: %v, %v", kind, limits, err)
			}
		}
	})
}

func TestQuotaErrorHidesTheUsage(t *testing.T) {
	attack(t, func(s *site, token string) {
		s.limit(coord.LimitsChange{StoredBytes: new(int64(1))})
		reply := fmt.Sprint(connectRedis(s, token).(*redisClient).do("SET", "in/never", "1"))
		_, rest, found := strings.Cut(reply, "may store 1 bytes")
		if !found || strings.ContainsAny(rest, "0123456789") {
			s.t.Errorf("got %s, want the limit and no other number", reply)
		}
	})
}

func TestGateRefusesOperationsWithoutACaller(t *testing.T) {
	attack(t, func(s *site, _ string) {
		ctx := s.Context()
		key := &entry.KeyRequest{Tenant: cluster.Tenant, Key: "out/k"}
		errs := map[string]error{"scripts": s.gate.Scripts.Clear(ctx, cluster.Tenant, '0')}
		_, errs["read"] = s.gate.Read(ctx, key)
		_, errs["write"] = s.gate.Write(ctx, key)
		_, errs["transaction"] = s.gate.Transact(ctx, new(entry.Transaction))
		_, errs["lease"] = s.gate.Leases.Read(ctx, cluster.Tenant, "l")
		_, _, errs["listing"] = s.gate.Listings.Page(ctx, listing.Range{Tenant: cluster.Tenant}, 0)
		errs["watch"] = s.gate.Watch(ctx, &pb.WatchKeysRequest{TenantId: cluster.Tenant},
			func(*pb.WatchKeysResponse) error { return context.Canceled })
		errs["watch of tenants"] = s.gate.WatchTenants(ctx, &pb.WatchTenantsRequest{Tenants: "*"}, entry.SmallValues,
			func(entry.TenantEvent) error { return context.Canceled })
		for name, err := range errs {
			if !strings.Contains(fmt.Sprint(err), "no authenticated caller") {
				s.t.Errorf("%s: %v", name, err)
			}
		}
	})
}

// plainToken returns the token of a key whose tenant has no partitions.
func plainToken(tenant, key string) ring.Token { return ring.Partitioner{Tenant: tenant}.Token(key) }
