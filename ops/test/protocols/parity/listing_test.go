package parity

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/must"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// listedPage is a response to a listing, as HTTP sends it.
type listedPage struct {
	Keys    []string
	Values  [][]byte
	Types   []string
	Next    string `json:"next_page_token"`
	Ordered bool

	Prefixes []string
	Metadata []*pb.KeyMetadata

	Count, Visited int64
	Index          string
	Groups         []listedGroup

	Total    *int64
	Advice   string
	Included map[string][]string
	Records  []*pb.Record
}

type listedGroup struct {
	Terms  []byte
	Values json.RawMessage
	Count  int64

	Sum      map[string]string
	Min, Max map[string]json.RawMessage
}

// lister is a client of a protocol that lists ranges.
type lister interface {
	page(*pb.ListKeysRequest) (listedPage, result)
}

func (c *grpcClient) page(r *pb.ListKeysRequest) (listedPage, result) {
	r.TenantId = cluster.Tenant
	a, err := c.stub.ListKeys(c.ctx, r)
	return c.pageOf(a), grpcResult(err)
}

func (c *grpcClient) pageOf(a *pb.ListKeysResponse) listedPage {
	page := listedPage{Keys: a.GetKeys(), Next: a.GetNextPageToken(), Ordered: a.GetOrdered()}
	page.Prefixes = a.GetPrefixes()
	page.Metadata = a.GetMetadata()
	for i, v := range a.GetValues() {
		if int(v.Index) != i {
			c.site.t.Errorf("value %d has the index %d", i, v.Index)
		}
		page.Values = append(page.Values, append([]byte{}, v.Value...))
		page.Types = append(page.Types, v.Type)
	}
	return page
}

func (c *httpClient) page(r *pb.ListKeysRequest) (page listedPage, _ result) {
	query := url.Values{
		"prefix": {r.Prefix}, "start": {r.Start}, "end": {r.End}, "reverse": {fmt.Sprint(r.Reverse)},
		"page_size": {fmt.Sprint(r.PageSize)}, "page_token": {r.PageToken},
		"include_values": {fmt.Sprint(r.IncludeValues)},
		"delimiter":      {r.Delimiter}, "after": {r.After}, "include_metadata": {fmt.Sprint(r.IncludeMetadata)},
	}
	failed, body, _ := c.do(http.MethodGet, "/v1/tenants/"+cluster.Tenant+"/keys?"+query.Encode(), "")
	if failed.reason == "" {
		must.Succeed(c.site.t, json.Unmarshal([]byte(body), &page))
	}
	return page, failed
}

// withListers runs a test for gRPC and for HTTP, each with a cluster of its own.
func withListers(t *testing.T, config cluster.Config, test func(*site, lister)) {
	t.Parallel()
	config.Latency = 100 * time.Microsecond
	for name, connect := range map[string]func(*site, string) client{"grpc": connectGRPC, "http": connectHTTP} {
		t.Run(name, func(t *testing.T) {
			cluster.InVirtualTime(t, func(t *testing.T) {
				c := newCluster(t, config, 1)
				s := newSite(t, c, c.Engine(), settings{})
				test(s, connect(s, "").(lister))
			})
		})
	}
}

// pagesOf returns all pages of a listing.
func pagesOf(s *site, c lister, r *pb.ListKeysRequest) (pages []listedPage) {
	for {
		page, failed := c.page(r)
		if failed.reason != "" || len(pages) > 100 {
			s.t.Fatalf("%v, page %d: %+v", r, len(pages), failed)
		}
		pages = append(pages, page)
		r.PageToken = page.Next
		if page.Next == "" {
			return pages
		}
	}
}

func TestListRanges(t *testing.T) {
	withListers(t, cluster.Config{}, func(s *site, c lister) {
		for _, key := range strings.Fields("b/3 é a b/1 b/10 c b/2 b/25 B") {
			s.Put(key, "v")
		}
		s.Put("b/25", "")
		for want, r := range map[string]*pb.ListKeysRequest{
			"[[B a b/1] [b/10 b/2 b/3] [c é]]": {PageSize: 3},
			"[[é c b/3] [b/2 b/10 b/1] [a B]]": {PageSize: 3, Reverse: true},
			"[[b/10 b/2] [b/3]]":               {PageSize: 2, Start: "b/10", End: "c"},
			"[[b/3 b/2] [b/10]]":               {PageSize: 2, Start: "b/10", End: "c", Reverse: true},
			"[[b/2 b/3]]":                      {Prefix: "b/", Start: "b/11"},
			"[[b/10 b/1]]":                     {Prefix: "b/", Start: "a", End: "b/2", Reverse: true},
			"[[]]":                             {Start: "c", End: "c"},
		} {
			var got [][]string
			for _, page := range pagesOf(s, c, r) {
				got = append(got, page.Keys)
				if !page.Ordered || page.Values != nil {
					s.t.Errorf("%v: %+v", r, page)
				}
			}
			if fmt.Sprint(got) != want {
				s.t.Errorf("%v: got %v, want %s", r, got, want)
			}
		}
		first, _ := c.page(&pb.ListKeysRequest{Start: "a", PageSize: 1})
		for _, r := range []*pb.ListKeysRequest{
			{Start: "b", End: "a"}, {Start: "b", End: "a", Reverse: true},
			{PageToken: first.Next}, {PageToken: first.Next, Start: "b"}, {PageToken: first.Next, Start: "a", End: "z"},
			{PageToken: first.Next, Start: "a", Reverse: true}, {PageToken: first.Next, Start: "a", Prefix: "a"},
			{PageToken: first.Next, Start: "a", Delimiter: "/"}, {PageToken: first.Next, Start: "a", After: "b"},
			{After: "\x00"}, {Delimiter: "\x00"},
		} {
			if _, failed := c.page(r); failed.reason != "INVALID_REQUEST" {
				s.t.Errorf("%v: %+v", r, failed)
			}
		}
	})
}

func TestListFoldersAndAfter(t *testing.T) {
	withListers(t, cluster.Config{}, func(s *site, c lister) {
		for _, key := range strings.Fields("a b/ b/1 b/2/x c d/1 e f/1 gone/1") {
			s.Put(key, "v")
		}
		s.Put("gone/1", "")
		s.Put("c", strings.Repeat("v", 2<<20))
		s.Put("e", strings.Repeat("v", 2<<20))
		for want, r := range map[string]*pb.ListKeysRequest{
			"[a] [b/];[c] [d/];[e] [f/];[] [];": {Delimiter: "/", PageSize: 2},
			"[e] [f/ d/];[c a] [b/];":           {Delimiter: "/", PageSize: 3, Reverse: true},
			"[a c] [b/ d/];[e] [f/];":           {Delimiter: "/", IncludeValues: true},
			"[e] [d/];[c a] [b/];":              {Delimiter: "/", IncludeValues: true, Reverse: true, End: "f"},
			"[b/ b/1] [b/2/];":                  {Delimiter: "/", Prefix: "b/"},
			"[c e] [d/ f/];":                    {Delimiter: "/", After: "b/"},
			"[c] [];":                           {Delimiter: "/", After: "b/1", End: "d"},
			"[c a] [b/];":                       {Delimiter: "/", After: "d/", Reverse: true},
			"[a] [b/];":                         {Delimiter: "/", After: "b/1", Reverse: true},
			"[b/1] [];[b/2/x] [];":              {After: "b/", Prefix: "b", PageSize: 1},
			"[b/] [];[a] [];":                   {After: "b/1", Reverse: true, PageSize: 1},
			"[] [];":                            {After: "z", End: "c"},
		} {
			got := ""
			for _, page := range pagesOf(s, c, r) {
				got += fmt.Sprint(page.Keys, page.Prefixes, ";")
			}
			if got != want {
				s.t.Errorf("%v: got %s, want %s", r, got, want)
			}
		}
	})
}

func TestScanFoldersWithMetadata(t *testing.T) {
	t.Parallel()
	cluster.InVirtualTime(t, func(t *testing.T) {
		nodes := newCluster(t, cluster.Config{Latency: 100 * time.Microsecond}, 1)
		s := newSite(t, nodes, nodes.Engine(), settings{})
		for _, key := range strings.Fields("a b/1 b/2 c") {
			s.Put(key, "vv")
		}
		c := connectGRPC(s, "").(*grpcClient)
		r := &pb.ScanKeysRequest{
			TenantId: cluster.Tenant, Delimiter: "/", After: "a", IncludeMetadata: true, AnyOrder: true,
		}
		stream, err := c.stub.ScanKeys(c.ctx, r)
		must.Succeed(t, err)
		a, err := stream.Recv()
		must.Succeed(t, err)
		if fmt.Sprint(a.Keys, a.Prefixes) != "[c] [b/]" || a.Metadata[0].Size != 2 {
			t.Errorf("got %v", a)
		}
		r.Raw = true
		stream, err = c.stub.ScanKeys(c.ctx, r)
		must.Succeed(t, err)
		if _, err := stream.Recv(); grpcResult(err).reason != "INVALID_REQUEST" {
			t.Errorf("with raw: %v", err)
		}
	})
}

// hideIndexes makes all nodes respond as if they were rebuilding their index by name.
func (s *site) hideIndexes() {
	for _, n := range s.Nodes() {
		n.Intercept(cluster.WithoutIndex{Replica: n.Store()})
	}
}

// In a listing by token, the nodes report no sizes.
func TestListedMetadataIsThatOfARead(t *testing.T) {
	for name, indexed := range map[string]bool{"by name": true, "by token": false} {
		t.Run(name, func(t *testing.T) {
			withListers(t, cluster.Config{}, func(s *site, c lister) {
				if !indexed {
					s.hideIndexes()
				}
				redis := connectRedis(s, "").(*redisClient)
				reader := connectGRPC(s, "").(*grpcClient)
				redis.expect("HSET hash f v -> 1")
				redis.expect("INCR counter -> 1")
				redis.expect("EXPIRE counter 100 -> 1")
				s.Put("large", strings.Repeat("v", 5000))
				for _, values := range []bool{false, true} {
					page, failed := c.page(&pb.ListKeysRequest{IncludeMetadata: true, IncludeValues: values})
					if len(page.Metadata) != 3 || (page.Values != nil) != values {
						s.t.Fatalf("%+v, %+v", page, failed)
					}
					for i, m := range page.Metadata {
						req := &pb.ReadKeyValueRequest{TenantId: cluster.Tenant, Key: page.Keys[i]}
						a, err := reader.stub.ReadKeyValue(reader.ctx, req)
						must.Succeed(s.t, err)
						if m.Version != a.Version || int(m.Size) != len(a.Value) || m.ExpiresAtMs != a.ExpiresAtMs {
							s.t.Errorf("listed %v, read %v", m, a)
						}
					}
				}
			})
		})
	}
}

func TestRangesNeedTheIndex(t *testing.T) {
	withListers(t, cluster.Config{}, func(s *site, c lister) {
		s.hideIndexes()
		s.Put("k", "v")
		for _, r := range []*pb.ListKeysRequest{
			{Start: "a"}, {End: "z"}, {Reverse: true}, {After: "a"}, {Delimiter: "/"},
		} {
			if _, failed := c.page(r); failed.reason != "QUORUM_NOT_REACHED" {
				s.t.Errorf("%v: %+v", r, failed)
			}
		}
		if page, failed := c.page(&pb.ListKeysRequest{Prefix: "k"}); len(page.Keys) != 1 || page.Ordered {
			s.t.Errorf("%+v, %+v", page, failed)
		}
	})
}

// checkValues lists values of all sizes, which do not fit into one page.
func checkValues(s *site, c lister, reverse bool) {
	want := map[string]string{"hash": `{"f":"v"}`, "empty": ""}
	connectRedis(s, "").(*redisClient).expect("HSET hash f v -> 1")
	_, err := s.Engine().KV.Write(s.Context(), coord.Free{}, coord.WriteRequest{
		Tenant: cluster.Tenant, Key: "empty", Level: coord.All,
	})
	must.Succeed(s.t, err)
	for i, size := range []int{1, 5000, 2 << 20, 10, 5000, 3<<20 + 1, 1 << 20, 5000, 5000, 5000, 20} {
		key := fmt.Sprintf("k%02d", i)
		want[key] = strings.Repeat(string(rune('a'+i)), size)
		s.Put(key, want[key])
	}
	var keys []string
	pages := pagesOf(s, c, &pb.ListKeysRequest{IncludeValues: true, Reverse: reverse})
	for _, page := range pages {
		bytes := 0
		for i, key := range page.Keys {
			bytes += len(page.Values[i])
			if page.Values[i] == nil || string(page.Values[i]) != want[key] ||
				(key == "hash" && page.Types[i] != "hash") {
				s.t.Errorf("%s is %.20q, of the types %q", key, page.Values[i], page.Types)
			}
		}
		keys = append(keys, page.Keys...)
		if bytes > 3<<20 && len(page.Keys) > 1 {
			s.t.Errorf("the page %q has %d bytes", page.Keys, bytes)
		}
	}
	if reverse {
		slices.Reverse(keys)
	}
	if len(keys) != len(want) || (pages[0].Ordered && !slices.IsSorted(keys)) ||
		len(slices.Compact(slices.Sorted(slices.Values(keys)))) != len(want) {
		s.t.Errorf("listed %q", keys)
	}
}

func TestListValues(t *testing.T) {
	withListers(t, cluster.Config{}, func(s *site, c lister) {
		_, reverse := c.(*grpcClient)
		checkValues(s, c, reverse)
	})
}

func TestListValuesWithoutTheIndex(t *testing.T) {
	withListers(t, cluster.Config{}, func(s *site, c lister) {
		s.hideIndexes()
		checkValues(s, c, false)
	})
}

// Each read counts against the tenant's rate, so a listing fails here if short values are read, or if a rejected read
// fails its page.
func TestListValuesAtALowRate(t *testing.T) {
	withListers(t, cluster.Config{}, func(s *site, c lister) {
		s.Fill("short", 20, "v")
		long := s.Fill("long", 20, strings.Repeat("v", coord.ShortValueBytes+1))
		s.limit(coord.LimitsChange{OperationsPerSecond: new(int64(6))})
		if page, failed := c.page(&pb.ListKeysRequest{Prefix: "short", IncludeValues: true}); len(page.Values) != 20 {
			s.t.Errorf("%d short values: %+v", len(page.Values), failed)
		}
		var got []string
		for r := (&pb.ListKeysRequest{Prefix: "long", IncludeValues: true}); len(got) < len(long); {
			time.Sleep(time.Second)
			page, failed := c.page(r)
			if len(page.Keys) == 0 || len(page.Values) != len(page.Keys) {
				s.t.Fatalf("after %q: %q, %+v", got, page.Keys, failed)
			}
			got = append(got, page.Keys...)
			r.PageToken = page.Next
		}
		slices.Sort(long)
		if !slices.Equal(got, long) {
			s.t.Errorf("listed %q", got)
		}
	})
}

// orders is a replica that counts the scans of a tenant, by their order.
type orders struct {
	coord.Replica
	byName, byToken *atomic.Int64
}

func (o orders) Ask(ctx context.Context, h coord.Header, req coord.NodeRequest) (any, error) {
	if req, ok := req.(coord.ListRequest); ok {
		if req.Order == coord.ByToken {
			o.byToken.Add(1)
		} else {
			o.byName.Add(1)
		}
	}
	if _, isReading := req.(coord.ReportRequest); isReading {
		o.byName.Add(1)
	}
	return o.Replica.Ask(ctx, h, req)
}

func TestWhatUsesTheIndex(t *testing.T) {
	withRedis(t, settings{}, func(s *site, c *redisClient) {
		var byName, byToken atomic.Int64
		for _, n := range s.Nodes() {
			n.Intercept(orders{n.Store(), &byName, &byToken})
		}
		check := func(what string, index bool) {
			time.Sleep(time.Millisecond) // In virtual time, the last node has received its scan by then.
			if names, tokens := byName.Swap(0), byToken.Swap(0); (names > 0) != index || (tokens > 0) == index {
				s.t.Errorf("%s has sent %d scans by name, and %d by token", what, names, tokens)
			}
		}
		c.expect("MSET a1 v a3 v a2 v b v -> OK", "SELECT 2 -> OK", "MSET a4 v c v -> OK", "SELECT 0 -> OK")
		g := connectGRPC(s, "").(*grpcClient)
		_, err := g.stub.ListLeases(g.ctx, &pb.ListLeasesRequest{TenantId: cluster.Tenant})
		must.Succeed(s.t, err)
		check("ListLeases", true)
		watching, stop := context.WithCancel(g.ctx)
		watch, err := g.stub.WatchKeys(watching, &pb.WatchKeysRequest{TenantId: cluster.Tenant, Prefix: "a"})
		must.Succeed(s.t, err)
		for listed := 0; listed < 3; {
			update, err := watch.Recv()
			must.Succeed(s.t, err)
			listed += len(update.Changes)
		}
		stop()
		check("WatchKeys", true)
		for _, r := range []*pb.ScanKeysRequest{{}, {AnyOrder: true}, {AnyOrder: true, Start: "a"}} {
			r.TenantId = cluster.Tenant
			stream, err := g.stub.ScanKeys(g.ctx, r)
			must.Succeed(s.t, err)
			page, err := stream.Recv()
			must.Succeed(s.t, err)
			if len(page.Keys) != 4 || page.Ordered != (!r.AnyOrder || r.Start != "") {
				s.t.Errorf("%v: %v", r, page)
			}
			check(r.String(), page.Ordered)
		}
		for _, step := range []struct {
			line  string
			index bool
		}{
			{"KEYS a* -> [a1 a2 a3]", true}, {"KEYS *b -> [b]", false}, {"SCAN 0 MATCH b* -> [0 [b]]", false},
			{"DBSIZE -> 4", false}, {"INFO keyspace -> # Keyspace", false},
			{"FLUSHDB -> OK", true}, {"RANDOMKEY -> <nil>", false},
		} {
			c.expect(step.line)
			check(step.line, step.index)
		}
		c.expect("SELECT 2 -> OK", "KEYS a* -> [a4]")
		check("KEYS in database 2", true)
		c.expect("FLUSHALL -> OK", "DBSIZE -> 0")
		check("FLUSHALL", false)
	})
}
