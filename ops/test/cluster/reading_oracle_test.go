package cluster_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/term"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/fakemeter"
)

// Merged pages are the oracle: the same random requests run before and after the upgrade.
func TestQuery_ReadingsEqualMergedPages(t *testing.T) {
	t.Parallel()
	for name, config := range map[string]cluster.Config{
		"one executor":      {},
		"several executors": {Nodes: 5, ReplicationFactor: 2, WithoutGroups: true},
		"a cold cache":      {KeyCacheBytes: 1},
	} {
		config.Coordinators = 1
		config.Latency = 100 * time.Microsecond
		t.Run(name, scenario{config, compareWithMergedPages}.merged().run)
	}
}

func compareWithMergedPages(c *cluster.Cluster) {
	createIndex(c, "rank")
	createIndex(c, "tags[]", "rank")
	keys := putRandomDocuments(c, rand.New(rand.NewPCG(1, 1)))
	answer := func(seed uint64, m coord.Meter) string {
		r := rand.New(rand.NewPCG(seed, 2))
		if seed%3 == 0 {
			return allListed(c, m, randomListing(r, keys))
		}
		return allFound(c, m, randomQuery(r))
	}

	var want []string
	for seed := range uint64(400) {
		want = append(want, answer(seed, coord.Free{}))
	}
	c.FinishUpgrade()
	c.Until("the indexes are rebuilt", func() bool { return c.Topology().TermFormat == coord.NewestTermFormat })
	for seed := range want {
		small := coord.Work{Names: anyOf(c.Rand, 0, 7, 60), Bytes: anyOf(c.Rand, 0, 0, 2000)}
		if got := answer(uint64(seed), &fakemeter.Meter{Size: small}); got != want[seed] {
			c.Errorf("request %d:\n got %.1500s\nwant %.1500s", seed, got, want[seed])
		}
	}
}

func anyOf[T any](r *rand.Rand, choices ...T) T { return choices[r.IntN(len(choices))] }

func putRandomDocuments(c *cluster.Cluster, r *rand.Rand) (keys []string) {
	for i := range 60 {
		key := fmt.Sprintf("%s%02d", anyOf(r, "", "a/", "a/b/", "m/"), i)
		tags := anyOf(r, "", "1", "1", "1,2", "2", "1,2", "2", "1"+strings.Repeat(",1", term.MaxElements))
		padding := strings.Repeat(" ", anyOf(r, 0, 0, 0, 0, 300, coord.ShortValueBytes))
		n := anyOf(r, "1", "-2.50", "3e2")
		value := fmt.Sprintf(`{"rank":%d,"n":%s,"tags":[%s]}%s`, r.IntN(6), n, tags, padding)
		switch r.IntN(10) {
		case 0:
			c.Put(key, "no JSON")
		case 1:
			c.Must(putFor(c, key, []byte(value), time.Millisecond))
		default:
			c.Put(key, value)
		}
		keys = append(keys, key)
	}
	time.Sleep(5 * time.Second)
	return keys
}

func randomQuery(r *rand.Rand) coord.QueryRequest {
	req := coord.QueryRequest{Tenant: cluster.Tenant, MaxVisited: 1000, Reverse: r.IntN(3) == 0}
	req.Where = anyOf(r, `{"rank":1}`, `[["rank",">",1]]`, `{"tags[]":1}`, `[["tags[]","in",[1,2]],["rank","<",4]]`,
		`[["rank","in",[0,5]],["n",">",0]]`, `[["n","<",2]]`, `{"rank":9}`)
	req.Scan = r.IntN(5) == 0
	if r.IntN(3) == 0 {
		req.Count = true
		req.Limit = anyOf(r, 0, 0, 1, 9)
		req.GroupBy = anyOf(r, nil, []string{"rank"}, []string{"tags[]", "n"})
		req.Sum = anyOf(r, nil, []string{"n", "rank"})
		req.Max = anyOf(r, nil, []string{"rank"})
		return req
	}

	req.Limit = anyOf(r, 1, 4, 100)
	req.Values = r.IntN(2) == 0
	req.MaxBytes = anyOf(r, 0, 0, 1000)
	req.OrderBy = anyOf(r, nil, nil, []string{"rank"}, []string{"-n", "rank"})
	req.ByKey = req.OrderBy == nil
	req.Offset = anyOf(r, 0, 0, 3, 70)
	req.CountUpTo = anyOf(r, 0, 0, 5, 1000)
	return req
}

// maxPages is more than there are keys.
const maxPages = 100

// allFound returns all pages of a query as text.
func allFound(c *cluster.Cluster, m coord.Meter, req coord.QueryRequest) string {
	text := fmt.Sprintf("%+v:", req)
	for range maxPages {
		page, err := c.Engine().Queries.Query(c.Context(), m, req)
		if err != nil {
			return text + err.Error()
		}
		// A merged page may end at a long value that would not have matched. Either way may end with an empty page.
		for i, key := range page.Keys {
			text += fmt.Sprint(" ", key, page.Metadata[i])
			if req.Values {
				text += fmt.Sprint(len(page.Values[i].Value))
			}
		}
		if req.MaxBytes == 0 && (page.Count > 0 || req.After == nil) {
			text += fmt.Sprintln(" |", page.Count, page.Total, page.Groups)
		}
		if page.Next == nil {
			return text
		}
		req.After = page.Next
		req.Offset = 0
		req.CountUpTo = 0
	}
	c.Fatalf("the pages do not end: %.1500s", text)
	return text
}

func sizesOf(values []coord.ListedValue) (sizes []int) {
	for _, v := range values {
		sizes = append(sizes, len(v.Value))
	}
	return sizes
}

func randomListing(r *rand.Rand, keys []string) coord.KeysRequest {
	req := coord.KeysRequest{
		Tenant: cluster.Tenant, OneMoment: true, Limit: anyOf(r, 1, 4, 100), Reverse: r.IntN(3) == 0,
		Values: r.IntN(2) == 0, Metadata: true,
	}
	if r.IntN(3) > 0 {
		req.Prefix = anyOf(r, "", "a/")
		req.Delimiter = anyOf(r, "", "/")
		req.Start = anyOf(r, "", "a/3")
		req.End = anyOf(r, "", "", "m/3")
		return req
	}
	for i := range keys {
		if key := fmt.Sprintf("a/%02d", i); r.IntN(2) == 0 {
			req.Keys = append(req.Keys, key)
		}
	}
	return req
}

// allListed returns all pages of a listing as text.
func allListed(c *cluster.Cluster, m coord.Meter, req coord.KeysRequest) string {
	text := fmt.Sprintf("%+v:", req)
	for range maxPages {
		page, err := c.Engine().Keys(c.Context(), m, req)
		c.Must(err)
		if len(page.Keys)+len(page.Prefixes) > 0 {
			text += fmt.Sprint("\n", page.Keys, page.Prefixes, page.Metadata, sizesOf(page.Values), page.Clocks)
		}
		if page.Next == nil {
			return text
		}
		req.After = page.Next
	}
	c.Fatalf("the pages do not end: %.1500s", text)
	return text
}
