package pairdbtest_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/ops/pairdbtest"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/rpc/client"
)

// severalPortions is how many documents of largeCounter are more than one transaction can patch.
const severalPortions = 10

func largeCounter(int) string { return fmt.Sprintf(`{"n":0,"m":0,"text":"%0900000d"}`, 0) }

// creditOnce is a patch that ends the match of counters, and so can go on in portions.
var creditOnce = client.Edits{Set: map[string]any{"n": -1}, Add: map[string]any{"m": 1}}

var addOne = client.Edits{Add: map[string]any{"n": 1}}

func zeroCounter(int) string { return `{"n":0}` }

// counters selects the documents of storeDocuments whose field n is a number.
func counters() client.Selection {
	return client.Selection{Prefix: "d/", Where: client.Where{"n": client.Where{">=": 0}}, Scan: true}
}

func expectCount(t *testing.T, c *client.Client, where client.Where, want int) {
	t.Helper()
	if got := must.Value(c.Count(t.Context(), client.Query{Prefix: "d/", Where: where, Scan: true}))(t); got != want {
		t.Errorf("%d keys match %v, want %d", got, where, want)
	}
}

func TestPatchWhereTakesTheNextJob(t *testing.T) {
	t.Parallel()
	db := pairdbtest.Start(t)
	db.CreateIndex("d/", "state", "due")
	storeDocuments(t, db.Client, 2, func(i int) string { return fmt.Sprintf(`{"state":"new","due":%d}`, -i) })

	next := client.Selection{
		Prefix: "d/", Where: client.Where{"state": "new"}, OrderBy: []string{"due"}, Limit: 1, Returning: true,
	}
	for _, want := range []string{`d/001 {"state":"taken","due":-1}`, `d/000 {"state":"taken","due":0}`, ""} {
		taken, err := db.Client.PatchWhere(t.Context(), next, client.Edits{Set: map[string]any{"state": "taken"}})
		got := ""
		for _, e := range taken.Entries {
			got += e.Key + " " + string(e.Value)
		}
		if got != want || taken.Count != len(taken.Entries) || err != nil {
			t.Errorf("got %d keys, %s, and the error %v, want %s", taken.Count, got, err, want)
		}
	}
}

func TestPatchWhereChangesEachKeyOnceDespiteLostResponses(t *testing.T) {
	t.Parallel()
	db := pairdbtest.Start(t)
	c := db.Dial(client.Options{IdempotentWrites: true})
	storeDocuments(t, db.Client, severalPortions, largeCounter)

	db.LoseResponses(2)
	if changed := must.Value(c.PatchWhere(t.Context(), counters(), creditOnce))(t); changed.Count != severalPortions {
		t.Errorf("%d keys were patched, want %d", changed.Count, severalPortions)
	}
	expectCount(t, c, client.Where{"m": 1}, severalPortions)
}

func TestRepeatedPatchWhereChangesNothingUnderItsKey(t *testing.T) {
	t.Parallel()
	c := pairdbtest.Start(t).Client
	storeDocuments(t, c, severalPortions, largeCounter)

	s := counters()
	s.IdempotencyKey = strings.Repeat("k", 256)
	for range 2 {
		if changed := must.Value(c.PatchWhere(t.Context(), s, creditOnce))(t); changed.Count != severalPortions {
			t.Errorf("%d keys were patched, want %d", changed.Count, severalPortions)
		}
		must.Succeed(t, c.Put(t.Context(), "d/later", []byte(`{"n":0}`)))
	}
	expectCount(t, c, client.Where{"m": 1}, severalPortions)
}

func TestPatchWhereThatCouldAddTwiceIsRefusedBeyondATransaction(t *testing.T) {
	t.Parallel()
	c := pairdbtest.Start(t).Client
	storeDocuments(t, c, severalPortions, largeCounter)

	_, err := c.PatchWhere(t.Context(), counters(), addOne)
	failed, _ := errors.AsType[*client.Error](err)
	if !errors.Is(err, client.ErrInvalidRequest) || failed.Outcome != client.NotApplied {
		t.Errorf("got %v", err)
	}
	expectCount(t, c, client.Where{"n": 0}, severalPortions)
}

func TestZeroValueInASelectionDeletesNothing(t *testing.T) {
	t.Parallel()
	c := pairdbtest.Start(t).Client
	storeDocuments(t, c, 1, zeroCounter)

	for want, change := range map[string]func(*client.Selection){
		"Where is empty":  func(s *client.Selection) { s.Where = client.AllOf(nil) },
		"AnyOf is empty":  func(s *client.Selection) { s.Where = client.AnyOf(nil) },
		"Limit is 0":      func(s *client.Selection) { s.Limit = 0 },
		"Limit is -1":     func(s *client.Selection) { s.Limit = -1 },
		"prefix is empty": func(s *client.Selection) { s.Prefix = "" },
		"Keys has the":    func(s *client.Selection) { s.Keys = "d/000" },
	} {
		s := counters()
		change(&s)
		_, err := c.DeleteWhere(t.Context(), s)
		if !errors.Is(err, client.ErrInvalidRequest) || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
	none := client.Selection{Prefix: "d/", Where: counters().Where, Keys: []string(nil)}
	must.Value(c.DeleteWhere(t.Context(), none))(t)
	expectCount(t, c, nil, 1)
}

func TestPatchReturningCreatesItsKeyFromInitial(t *testing.T) {
	t.Parallel()
	c := pairdbtest.Start(t).Client
	vote := client.PatchRequest{Key: "poll", Add: map[string]any{client.Path("votes", "a@b.c"): 1}, Initial: struct{}{}}
	for _, want := range []string{`{"votes":{"a@b.c":1}}`, `{"votes":{"a@b.c":2}}`} {
		if got, err := c.PatchReturning(t.Context(), vote); string(got) != want || err != nil {
			t.Errorf("got %s and the error %v, want %s", got, err, want)
		}
	}
}

func TestRetryOfAPatchWithALargeResultSaysThatItIsApplied(t *testing.T) {
	t.Parallel()
	c := pairdbtest.Start(t).Client
	storeDocuments(t, c, 1, func(int) string { return fmt.Sprintf(`{"n":0,"text":"%070000d"}`, 0) })

	one := client.PatchRequest{Key: "d/000", Add: addOne.Add, IdempotencyKey: "one"}
	must.Value(c.PatchReturning(t.Context(), one))(t)
	_, err := c.PatchReturning(t.Context(), one)
	failed, _ := errors.AsType[*client.Error](err)
	if !errors.Is(err, client.ErrRecordNotKept) || failed.Outcome != client.Applied || failed.Key != "d/000" {
		t.Errorf("got %v", err)
	}
	expectCount(t, c, client.Where{"n": 1}, 1)
}
