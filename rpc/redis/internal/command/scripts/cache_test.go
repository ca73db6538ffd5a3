package scripts

import (
	"testing"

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
