package pairdbtest_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/pairdbtest"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/rpc/client"
)

func TestQueriesOfTheClient(t *testing.T) {
	t.Parallel()
	db := pairdbtest.Start(t)
	db.CreateIndex("order/", "placed")
	c := db.NewTenant().Client
	ctx := t.Context()

	first := time.Date(2026, 5, 1, 12, 0, 0, 0, time.FixedZone("", 7200))
	var want []string
	for i := range 40 {
		order := map[string]any{"placed": first.Add(-time.Duration(i) * time.Millisecond)}
		if i%10 == 5 {
			order["note"] = strings.Repeat("x", 300<<10) // No page on the pipeline has room for it.
		}
		want = append(want, fmt.Sprint("order/", i))
		must.Succeed(t, c.Put(ctx, want[i], must.Value(json.Marshal(order))(t)))
	}
	want = want[1:]
	q := client.Query{
		Prefix: "order/", Where: client.Where{"placed": client.Where{"<": first.UTC()}},
		OrderBy: []string{"placed"}, Reverse: true,
	}

	var got []string
	for e, err := range c.Query(ctx, q) {
		if err != nil || e.Version == "" || !json.Valid(e.Value) {
			t.Fatalf("%q has the version %q, and error %v", e.Key, e.Version, err)
		}
		got = append(got, e.Key)
	}
	if count := must.Value(c.Count(ctx, q))(t); !slices.Equal(got, want) || count != len(want) {
		t.Errorf("the query counts %d keys, and yields %q", count, got)
	}

	q.Limit = 16
	cursor := ""
	for keys := range slices.Chunk(want, q.Limit) {
		page, next, err := c.QueryPage(ctx, q, cursor)
		if err != nil || len(page) != len(keys) || page[0].Key != keys[0] || (next == "") != (len(keys) < q.Limit) {
			t.Fatalf("the page at %s has %d keys, the cursor %q and error %v", keys[0], len(page), next, err)
		}
		cursor = next
	}

	q.Prefix = "cart/"
	if _, err := c.Count(ctx, q); !errors.Is(err, client.ErrIndexNotFound) {
		t.Errorf("without an index: %v", err)
	}
}
