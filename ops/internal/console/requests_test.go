package console

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
)

func TestSimilarRequestsAreOneGroup(t *testing.T) {
	r := new(Requests)
	at := time.Unix(1000, 0)
	add := func(after time.Duration, tenant, code, key string, took time.Duration, err error) {
		r.Add(Request{At: at.Add(after), Operation: "read", Tenant: tenant, Code: code, Key: key, Took: took, Err: err})
	}
	add(0, "shop", "Unavailable", "a", time.Second, errors.New("no quorum for a"))
	add(time.Second, "shop", "Unavailable", "b", 2*time.Second, errors.New("no quorum for b"))
	add(2*time.Second, "bank", "Unavailable", "c", time.Second, nil)
	add(3*time.Second, "shop", "Unavailable", "d", time.Second, nil)
	add(3*time.Second+sameMoment, "shop", "Unavailable", "e", time.Second, nil) // another moment
	_, groups := r.since(0)
	if len(groups) != 3 {
		t.Fatalf("%d groups: %+v", len(groups), groups)
	}
	want := requestGroup{
		FirstMillis: 1_000_000, LastMillis: 1_003_000, Count: 3, Operation: "read", Tenant: "shop",
		Outcome: "Unavailable", Failed: true,
		TookMillis: 2000, Key: "b", Error: "no quorum for b",
	}
	if groups[1] != want {
		t.Errorf("got  %+v\nwant %+v", groups[1], want)
	}
}

func TestGroupWithTheLatestRequestComesFirst(t *testing.T) {
	r := new(Requests)
	for i, tenant := range []string{"shop", "bank", "shop"} {
		r.Add(Request{At: time.Unix(int64(i), 0), Tenant: tenant})
	}
	if _, groups := r.since(0); len(groups) != 2 || groups[0].Tenant != "shop" {
		t.Errorf("got %+v", groups)
	}
}

// Only what the service did wrong counts as a failure.
func TestOutcomesOfRequests(t *testing.T) {
	left := fmt.Errorf("%w: %w", coord.ErrDeadlineExceeded, context.Canceled)
	for _, c := range []struct {
		code   string
		err    error
		name   string
		failed bool
	}{
		{"OK", nil, "slow", false},
		{"NotFound", coord.ErrKeyNotFound, "slow", false},
		{"Canceled", nil, "client left", false},
		{"DeadlineExceeded", left, "client left", false},
		{"DeadlineExceeded", coord.ErrDeadlineExceeded, "DeadlineExceeded", true},
		{"ResourceExhausted", coord.ErrOverloaded, "rejected", false},
		{"Unavailable", coord.ErrNoQuorum, "Unavailable", true},
	} {
		if name, failed := (&Request{Code: c.code, Err: c.err}).outcome(); name != c.name || failed != c.failed {
			t.Errorf("%s, %v: %q, failed %t", c.code, c.err, name, failed)
		}
	}
}

func TestRememberedRequestsAreBounded(t *testing.T) {
	r := new(Requests)
	for i := range maxGroups + 10 {
		r.Add(Request{
			Operation: fmt.Sprint(i), Key: strings.Repeat("k", 1000), Err: errors.New(strings.Repeat("ü", 1000)),
		})
	}
	seen, latest := r.since(0)
	if seen != maxGroups+10 || len(latest) != maxGroups || latest[0].Operation != fmt.Sprint(maxGroups+9) ||
		latest[maxGroups-1].Operation != "10" {
		t.Errorf("seen %d, %d kept, from %s to %s",
			seen, len(latest), latest[0].Operation, latest[len(latest)-1].Operation)
	}
	if len(latest[0].Key) > maxKeyBytes+4 || len(latest[0].Error) > maxErrorBytes+4 {
		t.Errorf("kept %d bytes of a key and %d of an error", len(latest[0].Key), len(latest[0].Error))
	}
	if _, none := r.since(seen); none != nil {
		t.Errorf("new since the last: %v", none)
	}
}
