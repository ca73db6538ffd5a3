package parity

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/headcodec"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/ops/test/support/tier"
	"github.com/pairdb/coordinator/rpc/collection"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/rejections"
)

const (
	// largeBytes is the size of the stored values, and far above what a request costs without them.
	largeBytes = 128 << 10
	// largeMembers is the number of members in a large collection.
	largeMembers = 128
	// repeats is how often a costly request names the same key.
	repeats = 16
)

// cost is what requests have caused, in bytes.
type cost struct {
	charged          int64
	written, fetched int64 // The replicas have received and returned these values, all replicas together.
	kept             int64 // kept is the size of the tenant on all replicas together.
	allocated        int64 // allocated includes the clients and the storage nodes.
}

// scale measures the cost of requests. The tests that use allocated must not run in parallel with other tests.
type scale struct {
	*site
	written, fetched atomic.Int64
}

// weighed is a replica that counts the values of its calls.
type weighed struct {
	coord.Replica
	scale *scale
}

type weighedCall struct {
	coord.Caller
	scale *scale
}

func (w weighed) Do(call *coord.Call) {
	w.scale.written.Add(int64(len(call.Version.Value)))
	if call.Round != nil {
		for _, k := range call.Round.Keys {
			w.scale.written.Add(int64(len(k.Version.Value)))
		}
	}
	call.Caller = weighedCall{call.Caller, w.scale}
	w.Replica.Do(call)
}

func (w weighedCall) Done(call *coord.Call) {
	w.scale.fetched.Add(int64(len(call.Held.Value)))
	// A round reads from a majority. As with a write, the charge does not depend on the number of replicas.
	const majority = 2
	for _, report := range call.Reports {
		w.scale.fetched.Add(int64(len(report.Held.Value) / majority))
	}
	w.Caller.Done(call)
}

// withScale runs a test for a tenant with a byte rate.
func withScale(t *testing.T, bytesPerSecond int64, test func(*scale)) {
	cluster.InVirtualTime(t, func(t *testing.T) {
		c := newCluster(t, cluster.Config{Latency: 100 * time.Microsecond}, 1)
		s := &scale{site: newSite(t, c, c.Engine(), settings{})}
		for _, n := range c.Nodes() {
			n.Intercept(weighed{n.Store(), s})
		}
		s.limit(coord.LimitsChange{BytesPerSecond: &bytesPerSecond})
		test(s)
	})
}

// total returns the cost so far, after the background work of earlier requests.
func (s *scale) total() cost {
	time.Sleep(20 * time.Millisecond)
	c := cost{
		charged:   int64(s.gate.Limiter().Charged()),
		written:   s.written.Load(),
		fetched:   s.fetched.Load(),
		allocated: allocatedBytes(),
	}
	tenant, _ := s.Engine().Tenants.KnownTenant(cluster.Tenant)
	for _, n := range s.Nodes() {
		measure := coord.SizesRequest{Keyspaces: []string{tenant.Keyspace}}
		sizes, err := coord.Ask(s.Context(), n.Store(), coord.Header{}, measure)
		must.Succeed(s.t, err)
		c.kept += sizes[0].Live + sizes[0].LeasesAndReceipts + sizes[0].Tombstones + sizes[0].Transient
	}
	return c
}

func (s *scale) weigh(run func()) cost {
	a := s.total()
	run()
	b := s.total()
	return cost{
		b.charged - a.charged, b.written - a.written, b.fetched - a.fetched, b.kept - a.kept, b.allocated - a.allocated,
	}
}

// store gives keys a value, past the gate.
func (s *scale) store(kind coord.ValueType, value []byte, keys ...string) {
	expires := time.Now().Add(time.Hour).UnixNano()
	for _, key := range keys {
		_, err := s.Engine().Writes.Update(s.Context(), coord.Free{}, coord.UpdateRequest{
			Tenant: cluster.Tenant, Key: key, Level: coord.All,
			Update: func(coord.State, time.Time) (coord.Mutation, any) {
				return coord.Mutation{Kind: coord.MutationSet, Type: kind, Value: value, Expires: expires}, nil
			},
		})
		must.Succeed(s.t, err)
	}
}

var largeText = strings.Repeat("v", largeBytes)

// largeOf returns a value of a type. The first member of a collection is "1".
func largeOf(t *testing.T, kind coord.ValueType) []byte {
	if kind == coord.TypeString {
		return []byte(largeText)
	}
	var items []string
	for i := range largeMembers {
		name := "1" + strings.Repeat("m", min(i, 1)*largeBytes/largeMembers) + strings.Repeat("m", i)
		items = append(items,
			fmt.Sprintf(map[coord.ValueType]string{
				coord.TypeHash: `%q:"1"`, coord.TypeSet: "%q", coord.TypeSortedSet: "%q:1", coord.TypeList: "%q",
			}[kind], name))
	}
	brackets := "[%s]"
	if kind == coord.TypeHash || kind == coord.TypeSortedSet {
		brackets = "{%s}"
	}
	value, err := collection.FromJSON(kind, fmt.Appendf(nil, brackets, strings.Join(items, ",")))
	must.Succeed(t, err)
	return value
}

// typeFor returns the type of value that a request works on.
func typeFor(p rejections.Protocol, name string) coord.ValueType {
	name, _, _ = strings.Cut(name, " ")
	switch {
	case p != rejections.Redis, name == "lcs", name == "substr", name == "strlen", strings.HasPrefix(name, "set"):
		return coord.TypeString
	case name[0] == 'l', strings.HasPrefix(name, "rp"):
		return coord.TypeList
	}
	return map[byte]coord.ValueType{'h': coord.TypeHash, 's': coord.TypeSet, 'z': coord.TypeSortedSet}[name[0]]
}

// The requests come from each protocol's own description, so a new request is weighed without further ado.
func TestCostIsBoundedByTheCharge(t *testing.T) {
	tier.Long(t)
	for _, p := range protocols {
		t.Run(string(p.name), func(t *testing.T) {
			withScale(t, 1<<40, func(s *scale) {
				c := p.connect(s.site, "")
				// Only administrators may send the omitted requests.
				requests := slices.DeleteFunc(c.requests(), func(r request) bool {
					return r.scope == ofCluster || r.name == "Explain"
				})
				values := map[coord.ValueType][]byte{}
				for _, r := range append(requests, c.costliest()...) {
					kind := typeFor(p.name, r.name)
					keys := []string{"k", "k2"}
					if values[kind] == nil {
						values[kind] = largeOf(t, kind)
					}
					// A short argument is the costliest for its size, and a long argument must count too.
					for _, value := range []string{"2", largeText} {
						if value == largeText && !r.stores {
							continue
						}
						// The background work of the stores allocates now and then, so only a repeated excess counts.
						for try := 1; ; try++ {
							s.store(kind, values[kind], "k", "k-new")
							var response result
							got := s.weigh(func() { response = r.send(keys, value)[0] })
							// An increment, for example, fails on a large value, but only after the fetch.
							if response.reason != "" &&
								(strings.HasSuffix(r.name, costliest) || strings.HasPrefix(response.message,
									"WRONGTYPE") || (r.scope == ofKeys && got.fetched == 0)) {
								t.Errorf("%s: %+v", r.name, response)
							}
							if !got.movesLittle() || (!got.allocatesLittle() && try == 4) {
								t.Errorf("%s costs more than it was charged: %+v", r.name, got)
							} else if !got.allocatesLittle() {
								continue
							}
							break
						}
					}
				}
			})
		})
	}
}

// A charge would leave the tenant's clients with the debt of a restore.
func TestRestoreIgnoresTheByteRate(t *testing.T) {
	withScale(t, 1, func(s *scale) {
		c := protocols[slices.IndexFunc(protocols, func(p protocol) bool { return p.name == rejections.GRPC })].connect(
			s.site, "").(*grpcClient)
		for i, undo := range []bool{false, true, false, true} {
			head := coord.Head{
				Timestamp: time.Now().UnixNano(),
				Writer:    coord.Writer{ID: "backup"},
				Clock:     coord.Clock{}.With("backup", 1, 1),
			}
			got := s.weigh(func() {
				if undo {
					var transaction *pb.UndoTransaction
					if i > 1 {
						transaction = &pb.UndoTransaction{IdempotencyKey: fmt.Sprint(i)}
					}
					_, err := c.stub.UndoChanges(c.ctx, &pb.UndoChangesRequest{
						TenantId: cluster.Tenant, Keyspace: cluster.Tenant, Transaction: transaction,
						Changes: []*pb.UndoChange{{
							Key: fmt.Sprint("k", i), FromHead: headcodec.AppendHead(nil, &head),
							FromValue: []byte(largeText),
						}},
					})
					must.Succeed(s.t, err)
					return
				}
				_, err := c.stub.ImportVersions(c.ctx, &pb.ImportVersionsRequest{
					TenantId: cluster.Tenant,
					Versions: []*pb.StoredVersion{
						{Key: "k", Head: headcodec.AppendHead(nil, &head), Value: fmt.Append(nil, largeText, i)},
					},
				})
				must.Succeed(s.t, err)
			})
			if got.charged != 0 || got.written < largeBytes {
				s.t.Errorf("import %d: %+v", i, got)
			}
		}
	})
}

// movesLittle reports whether the charge covers each written version and each fetched value.
func (c cost) movesLittle() bool {
	const replicas, overhead = 3, 4 << 10
	paid := c.charged + overhead
	return c.written/replicas+c.fetched <= paid && c.kept/replicas <= paid
}

// allocatesLittle reports whether the work is within a constant factor of the charge. A written byte is copied
// most often, on each replica.
func (c cost) allocatesLittle() bool { return c.allocated <= 12*c.charged+24*c.written+2<<20 }

const costliest = " at its costliest"

// costly returns a request that must succeed.
func costly(name string, send func(key string) result) request {
	return request{
		name: name + costliest, send: func(keys []string, _ string) []result { return []result{send(keys[0])} },
	}
}

func (c *redisClient) costliest() (all []request) {
	add := func(name string, commands ...string) {
		all = append(all, costly(name, func(key string) result {
			var pipeline [][]string
			for _, command := range commands {
				pipeline = append(pipeline, strings.Fields(strings.ReplaceAll(command, "KEY", key)))
			}
			return redisResult(c.pipeline(pipeline...))
		}))
	}
	n := strconv.Itoa(repeats)
	keys := strings.Repeat(" KEY", repeats)
	many := strconv.Itoa(-repeats * largeMembers)
	for _, command := range []string{
		"setrange KEY-absent 1000000 x", "copy KEY KEY-new REPLACE", "expire KEY 1000", "getex KEY PERSIST",
		"set KEY v GET",
		"mget" + keys, "exists" + keys, "touch" + keys, "del" + keys,
		"hrandfield KEY " + many + " WITHVALUES", "srandmember KEY " + many, "zrandmember KEY " + many + " WITHSCORES",
		"sunion" + keys, "sinter" + keys, "sdiff" + keys, "sunionstore KEY-new" + keys, "sinterstore KEY-new" + keys,
		"sintercard " + n + keys,
		"zunion " + n + keys, "zinter " + n + keys, "zdiff " + n + keys, "zunionstore KEY-new " + n + keys,
		"zintercard " + n + keys,
		"hgetdel KEY FIELDS 1 1", "hsetnx KEY new 1", "linsert KEY BEFORE 1 new", "zincrby KEY 1 1",
		"lrange KEY 0 -1", "zrangestore KEY-new KEY 0 -1", "hscan KEY 0 MATCH *x COUNT 1000",
		"eval return(redis.call('set','KEY',('x'):rep(1e6))) 1 KEY", "eval return(('x'):rep(1e6)) 1 KEY",
		"eval return(('x'):rep(1e6)) 0", "eval return(('x'):rep(9e5)) 0",
		"eval_ro " + strings.Repeat("redis.call('get','KEY');", repeats) + " 1 KEY",
	} {
		add(command[:min(len(command), 40)], command)
	}
	block := func(command string) []string {
		return slices.Concat([]string{"multi"}, slices.Repeat([]string{command}, repeats), []string{"exec"})
	}
	for _, command := range []string{
		"get KEY", "append KEY x", "hincrby KEY 1 1", "hget KEY 1", "copy KEY KEY-new REPLACE",
	} {
		add(command+" in a block", block(command)...)
	}
	return all
}

func (c *grpcClient) costliest() []request {
	const tenant = cluster.Tenant
	present := &pb.Condition{Test: &pb.Condition_Present{Present: true}}
	call := func(_ proto.Message, err error) result { return grpcResult(err) }
	transact := func(name string, idempotent bool, step pb.Step_Kind, count int) request {
		return costly("Transact that "+name, func(key string) result {
			req := &pb.TransactRequest{TenantId: tenant, Then: slices.Repeat([]*pb.Step{{Kind: step, Key: key}}, count)}
			// The key is locked although it does not change.
			req.Otherwise = []*pb.Step{{Kind: pb.Step_KIND_DELETE, Key: key}}
			if idempotent {
				req.IdempotencyKey = entry.RandomID()
			}
			return call(c.stub.Transact(c.ctx, req))
		})
	}
	return []request{
		transact("changes nothing", false, pb.Step_KIND_READ, 0),
		transact("reads often", false, pb.Step_KIND_READ, repeats),
		transact("keeps a receipt", true, pb.Step_KIND_READ, 3),
		costly("WriteKeyValue", func(key string) result {
			return call(c.stub.WriteKeyValue(c.ctx, &pb.WriteKeyValueRequest{
				TenantId: tenant, Key: key, Condition: present, KeepTtl: true, IdempotencyKey: "once",
			}))
		}),
		costly("BatchRead", func(key string) result {
			return call(c.stub.BatchRead(c.ctx, &pb.BatchReadRequest{
				TenantId: tenant, Keys: slices.Repeat([]string{key}, repeats),
			}))
		}),
		costly("ListKeys", func(key string) result {
			return call(c.stub.ListKeys(c.ctx, &pb.ListKeysRequest{TenantId: tenant, Start: key, IncludeValues: true}))
		}),
		costly("QueryKeys", func(key string) result {
			return call(c.stub.QueryKeys(c.ctx, &pb.QueryKeysRequest{TenantId: tenant, Prefix: key, Scan: true}))
		}),
		costly("ReadKeyValue that is cancelled", func(key string) result {
			// The replica has received the call by then.
			ctx, cancel := context.WithTimeout(c.ctx, 150*time.Microsecond)
			defer cancel()
			_, _ = c.stub.ReadKeyValue(ctx, &pb.ReadKeyValueRequest{TenantId: tenant, Key: key})
			return result{}
		}),
		costly("WatchKeys", func(key string) result {
			ctx, cancel := context.WithCancel(c.ctx)
			defer cancel()
			stream, err := c.stub.WatchKeys(ctx, &pb.WatchKeysRequest{
				TenantId: tenant, Prefix: key, IncludeValues: true,
			})
			for update := (&pb.WatchKeysResponse{Resync: true}); err == nil && update.Resync; {
				update, err = stream.Recv()
			}
			return grpcResult(err)
		}),
	}
}

func (c *httpClient) costliest() []request {
	list := costly("list-keys", func(key string) result {
		r, _, _ := c.do(http.MethodGet, "/v1/tenants/"+cluster.Tenant+"/keys?include_values=true&start="+key, "")
		return r
	})
	return []request{list, costly("transact", func(key string) result {
		reads := strings.Join(slices.Repeat([]string{readStep(key)}, 3), ",")
		// The key is locked although it does not change.
		body := fmt.Sprintf(`{"then":[%s],"otherwise":[{"kind":"KIND_DELETE","key":%q}]}`, reads, key)
		r, _, _ := c.do(http.MethodPost, "/v1/tenants/"+cluster.Tenant+"/transactions", body,
			"Content-Type", "application/json", "Idempotency-Key", "once")
		return r
	})}
}
