package scripts

import (
	"errors"
	"testing"

	"github.com/pairdb/coordinator/ops/test/virtualtime"
	"github.com/pairdb/coordinator/rpc/redis/internal/script"
)

func TestCacheEvictsFairly(t *testing.T) {
	c := newCache(3, 4)
	put := func(tenant, names string) {
		for _, name := range names {
			c.put(tenant, &script.Script{SHA: string(name), Size: 1})
		}
	}
	expect := func(tenant, want string) {
		t.Helper()
		got := ""
		for _, name := range "abcdxy" {
			if c.get(tenant, string(name)) != nil {
				got += string(name)
			}
		}
		if got != want {
			t.Errorf("%s has %q, want %q", tenant, got, want)
		}
	}
	put("large", "abcc")
	c.get("large", "a")
	put("large", "d")
	expect("large", "acd")
	put("small", "xy")
	expect("large", "cd")
	expect("small", "xy")
	c.flush("large")
	put("small", "a")
	expect("large", "")
	expect("small", "axy")
}

func TestOneTenantCannotTakeAllSlots(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		s := newSlots(2)
		release, _ := s.take("greedy")
		if _, err := s.take("greedy"); !errors.Is(err, errNoSlot) {
			t.Errorf("got %v for a second slot", err)
		}
		others := 0
		for _, tenant := range []string{"a", "b", "c", "d", "e", "f"} { // some may share the hash of the first
			if _, err := s.take(tenant); err == nil {
				others++
			}
		}
		release()
		if _, err := s.take("greedy"); err != nil || others != 1 {
			t.Errorf("other tenants have got %d slots; after the release: %v", others, err)
		}
	})
}
