package pairdbtest_test

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/ops/pairdbtest"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/rpc/client"
)

const ada = `{"email": "ada@example.com"}`

// startWithAda returns a cluster in which user/1 has a unique address.
func startWithAda(t *testing.T) *pairdbtest.Cluster {
	t.Parallel()
	db := pairdbtest.Start(t)
	db.CreateUniqueIndex("user/", "email")
	must.Succeed(t, db.Client.Put(t.Context(), "user/1", []byte(ada)))
	return db
}

func expectRefusal(t *testing.T, route string, err error, outcome client.Outcome) {
	t.Helper()
	refusal, ok := errors.AsType[*client.Error](err)
	if !ok || !errors.Is(err, client.ErrNotUnique) {
		t.Fatalf("%s: %v", route, err)
	}
	if refusal.Key != "user/2" || !slices.Equal(refusal.Fields, []string{"email"}) || refusal.Outcome != outcome {
		t.Errorf("%s: %#v", route, refusal)
	}
}

func TestUniqueIndexRefusesEveryRouteOfTheClient(t *testing.T) {
	c := startWithAda(t).Client
	ctx := t.Context()
	commit := func(value string) error {
		step := client.Step{Kind: client.StepWrite, Key: "user/2", Value: []byte(value)}
		_, err := c.Commit(ctx, client.TransactRequest{Then: []client.Step{step}})
		return err
	}
	large := ada + strings.Repeat(" ", 2<<20) // The pipeline has no room for it.
	for route, err := range map[string]error{
		"Put":          c.Put(ctx, "user/2", []byte(ada)),
		"large Put":    c.Put(ctx, "user/2", []byte(large)),
		"PutMany":      c.PutMany(ctx, map[string][]byte{"user/2": []byte(ada)}),
		"Commit":       commit(ada),
		"large Commit": commit(large),
	} {
		expectRefusal(t, route, err, client.NotApplied)
	}
}

func TestUniqueIndexEndsTransactAfterOneRun(t *testing.T) {
	runs := 0
	err := startWithAda(t).Client.Transact(t.Context(), func(tx *client.Tx) error {
		runs++
		_, err := tx.Get("user/1")
		tx.Put("user/2", []byte(ada))
		return err
	})
	expectRefusal(t, "Transact", err, client.NotApplied)
	if runs != 1 {
		t.Errorf("the function ran %d times", runs)
	}
}
