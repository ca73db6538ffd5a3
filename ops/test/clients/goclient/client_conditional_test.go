package goclient

import (
	"bytes"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/client"
)

func TestConditionalWrites(t *testing.T) {
	for name, value := range map[string][]byte{"small": []byte("one"), "large": bytes.Repeat([]byte("one"), 100<<10)} {
		t.Run(name, func(t *testing.T) {
			address, _ := serve(t, newEngine(t), "", nil)
			c := dial(t, address, client.Options{IdempotentWrites: true})
			ctx := testContext(t)
			first, err := c.Create(ctx, "k", value)
			if err != nil || first == "" {
				t.Fatalf("%q, %v", first, err)
			}
			_, err = c.Create(ctx, "k", value)
			var failed *client.Error
			if !errors.Is(err, client.ErrConditionNotMet) || !errors.As(err, &failed) ||
				failed.Outcome != client.NotApplied ||
				failed.Current == nil || failed.Current.Version != first ||
				failed.Current.Omitted != (name == "large") {
				t.Fatalf("%v: %+v", err, failed)
			}
			second, err := c.PutIf(ctx, "k", append(value, '2'), first)
			if err != nil || second == first {
				t.Fatalf("%q, %v", second, err)
			}
			found, err := c.Read(ctx, client.ReadRequest{Key: "k"})
			if err != nil || found.Version != second || !found.ExpiresAt.IsZero() {
				t.Errorf("read %q until %v, %v", found.Version, found.ExpiresAt, err)
			}
			if _, err := c.PutIf(ctx, "k", value, first); !errors.Is(err, client.ErrConditionNotMet) {
				t.Errorf("an older version: %v", err)
			}
			if err := c.DeleteIf(ctx, "k", first); !errors.Is(err, client.ErrConditionNotMet) {
				t.Errorf("delete an older version: %v", err)
			}
			if err := c.DeleteIf(ctx, "k", second); err != nil {
				t.Error(err)
			}
			if _, err := c.Get(ctx, "k"); !errors.Is(err, client.ErrKeyNotFound) {
				t.Errorf("after the delete: %v", err)
			}
		})
	}
}

func TestTTL(t *testing.T) {
	address, _ := serve(t, newEngine(t), "", nil)
	c := dial(t, address, client.Options{})
	ctx := testContext(t)
	expires := func() time.Time {
		found, err := c.Read(ctx, client.ReadRequest{Key: "k"})
		if err != nil {
			t.Fatal(err)
		}
		return found.ExpiresAt
	}
	if _, err := c.Write(ctx, client.WriteRequest{Key: "k", TTL: time.Hour}); err != nil {
		t.Fatal(err)
	}
	first := expires()
	if left := time.Until(first); left > time.Hour || left < 59*time.Minute {
		t.Errorf("expires in %v, want an hour", left)
	}
	if err := c.Update(ctx, "k", func([]byte) ([]byte, error) { return []byte("new"), nil }); err != nil {
		t.Fatal(err)
	}
	if !expires().Equal(first) {
		t.Errorf("after an update it expires at %v, want %v", expires(), first)
	}
	_, err := c.Write(ctx, client.WriteRequest{
		Key: "k", Update: func(old []byte) ([]byte, error) { return old, nil }, TTL: 2 * time.Hour,
	})
	if err != nil {
		t.Fatal(err)
	}
	if !expires().After(first.Add(30 * time.Minute)) {
		t.Errorf("after an update with another TTL it expires at %v", expires())
	}
}

func TestExpiresAt(t *testing.T) {
	address, _ := serve(t, newEngine(t), "", nil)
	c := dial(t, address, client.Options{})
	ctx := testContext(t)
	want := time.UnixMilli(4102444800123)
	for _, size := range []int{1, 300 << 10} { // in the stream, and as a unary RPC
		_, err := c.Write(ctx, client.WriteRequest{Key: "k", Value: make([]byte, size), ExpiresAt: want})
		if err != nil {
			t.Fatal(err)
		}
		found, err := c.Read(ctx, client.ReadRequest{Key: "k"})
		if err != nil || len(found.Value) != size || !found.ExpiresAt.Equal(want) {
			t.Errorf("%d bytes expire at %v, want %d at %v: %v", len(found.Value), found.ExpiresAt, size, want, err)
		}
	}
}

func TestUpdate(t *testing.T) {
	e := newEngine(t)
	address, _ := serve(t, e, "", nil)
	c := dial(t, address, client.Options{})
	ctx := testContext(t)
	if err := c.Update(ctx, "k", func(old []byte) ([]byte, error) { return old, nil }); err != nil || e.updates != 0 {
		t.Errorf("an absent key stays absent: %v after %d requests", err, e.updates)
	}
	if err := c.Update(ctx, "k", func(old []byte) ([]byte, error) {
		if old != nil {
			t.Errorf("an absent key is %q, want nil", old)
		}
		return []byte{}, nil
	}); err != nil {
		t.Fatal(err)
	}
	rejected := errors.New("rejected")
	if err := c.Update(ctx, "k", func(old []byte) ([]byte, error) {
		if old == nil || len(old) != 0 {
			t.Errorf("an empty value is %q (nil: %v)", old, old == nil)
		}
		return nil, rejected
	}); err != rejected {
		t.Errorf("got %v, want the error of the function", err)
	}
	if err := c.Update(ctx, "k", func([]byte) ([]byte, error) { return nil, nil }); err != nil {
		t.Fatal(err)
	}
	if _, err := c.Get(ctx, "k"); !errors.Is(err, client.ErrKeyNotFound) {
		t.Errorf("after an update to nil: %v", err)
	}
}

// An update whose outcome is in doubt is sent again if that cannot apply it twice.
func TestUpdateInDoubt(t *testing.T) {
	for _, applied := range []bool{false, true} {
		t.Run(fmt.Sprint("applied ", applied), func(t *testing.T) {
			e := newEngine(t)
			e.put(t, "k", "1")
			fail := true
			doubt := func() error {
				if !fail {
					return nil
				}
				fail = false
				return &coord.WriteError{Outcome: coord.InDoubt, Err: coord.ErrNoQuorum}
			}
			if applied {
				e.after = func(string) error { return doubt() }
			} else {
				e.before = func(_, read bool, _ string) error {
					if read {
						return nil
					}
					return doubt()
				}
			}
			address, _ := serve(t, e, "", nil)
			c := dial(t, address, client.Options{IdempotentWrites: false})
			ctx := testContext(t)
			err := c.Update(ctx, "k", func(old []byte) ([]byte, error) { return append(old, '1'), nil })
			var failed *client.Error
			if (!applied && err != nil) || (applied && (!errors.As(err, &failed) || failed.Outcome != client.InDoubt)) {
				t.Errorf("got %v", err)
			}
			if value, err := c.Get(ctx, "k"); string(value) != "11" || err != nil {
				t.Errorf("the value is %q, %v, want one change", value, err)
			}
		})
	}
}

func TestContentionIsRetried(t *testing.T) {
	e := newEngine(t)
	e.before = func(bool, bool, string) error {
		if e.updates < 3 {
			return &coord.WriteError{Outcome: coord.NotApplied, Err: coord.ErrContention}
		}
		return nil
	}
	address, _ := serve(t, e, "", nil)
	c := dial(t, address, client.Options{})
	n, err := c.Increment(testContext(t), client.IncrementRequest{Key: "k", Delta: 4})
	if n != 4 || err != nil || e.updates != 3 {
		t.Errorf("%d, %v after %d attempts", n, err, e.updates)
	}
}

func TestInvalidConditions(t *testing.T) {
	address, _ := serve(t, newEngine(t), "", nil)
	c := dial(t, address, client.Options{})
	change := func(old []byte) ([]byte, error) { return old, nil }
	for _, r := range []client.WriteRequest{
		{IfAbsent: true, IfPresent: true},
		{IfPresent: true, IfVersion: "1-1"},
		{Update: change, IfAbsent: true},
		{Update: change, Delete: true},
		{Delete: true, Value: []byte("v")},
		{Delete: true, TTL: time.Second},
		{TTL: -time.Millisecond},
		{ExpiresAt: time.Unix(0, 0)},
	} {
		r.Key = "k"
		if _, err := c.Write(testContext(t), r); !errors.Is(err, client.ErrInvalidRequest) {
			t.Errorf("%+v: %v", r, err)
		}
	}
	ctx := testContext(t)
	_, putIf := c.PutIf(ctx, "k", []byte("v"), "")
	_, increment := c.Increment(ctx, client.IncrementRequest{Key: "k", TTL: -time.Millisecond})
	for name, err := range map[string]error{
		"PutIf": putIf, "DeleteIf": c.DeleteIf(ctx, "k", ""), "Update": c.Update(ctx, "k", nil), "Increment": increment,
	} {
		if !errors.Is(err, client.ErrInvalidRequest) {
			t.Errorf("%s: %v", name, err)
		}
	}
	if _, err := c.Get(ctx, "k"); !errors.Is(err, client.ErrKeyNotFound) {
		t.Errorf("an invalid request has written the key: %v", err)
	}
}
