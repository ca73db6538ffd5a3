package backends

import (
	"os"
	"testing"

	"github.com/pairdb/coordinator/backends/badger"
	"github.com/pairdb/coordinator/backends/redis"
	"github.com/pairdb/coordinator/backends/sqlite"
)

func TestPlaceHasNoCredentialsAndTellsMachinesApart(t *testing.T) {
	machine, _ := os.Hostname()
	for want, o := range map[string]Options{
		"cluster": {},
		"Badger in /d": {
			SQLite: &sqlite.Options{}, Badger: &badger.IdempotencyOptions{Dir: "/d"},
		},
		"Badger in /d on " + machine: {Badger: &badger.IdempotencyOptions{Dir: "/d"}},
		"Redis at a:1,b:1/2 main": {
			Redis: &redis.Options{Addresses: []string{"b:1", "a:1"}, DB: 2, MasterName: "main"},
		},
		"Redis at localhost:1/0 on " + machine: {Redis: &redis.Options{Addresses: []string{"localhost:1"}}},
	} {
		if got := o.Place(); got != want {
			t.Errorf("place is %q, want %q", got, want)
		}
	}
}
