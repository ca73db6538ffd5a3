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

func TestQueryTakesOperatorsOnlyFromAWhere(t *testing.T) {
	t.Parallel()
	c := pairdbtest.Start(t).NewTenant().Client
	must.Succeed(t, c.Put(t.Context(), "user/ada", []byte(`{"token": "8f3a61"}`)))

	var request client.Where
	must.Succeed(t, json.Unmarshal([]byte(`{"token": {">": ""}}`), &request))
	type bound struct {
		Above string `json:">"`
	}
	for _, value := range []any{request["token"], json.RawMessage(` {">": ""}`), map[string]string{">": ""}, &bound{}} {
		count, err := c.Count(t.Context(), client.Query{Where: client.Where{"token": value}, Scan: true})
		if !errors.Is(err, client.ErrInvalidRequest) || !strings.Contains(err.Error(), "client.Where{") {
			t.Errorf("a %T finds %d keys, with the error %v", value, count, err)
		}
	}
}

func TestQueryFindsAMissingFieldByNil(t *testing.T) {
	t.Parallel()
	c := pairdbtest.Start(t).NewTenant().Client
	users := map[string][]byte{"user/ada": []byte(`{"token": "8f3a61"}`), "user/eve": []byte(`{}`)}
	must.Succeed(t, c.PutMany(t.Context(), users))

	for _, value := range []any{nil, (*string)(nil)} {
		q := client.Query{Where: client.Where{"token": value}, Scan: true, Limit: 2}
		page, _, err := c.QueryPage(t.Context(), q, "")
		if err != nil || len(page) != 1 || page[0].Key != "user/eve" {
			t.Errorf("a %T finds %v, with the error %v", value, page, err)
		}
	}
}
