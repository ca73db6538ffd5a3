package redis

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/backends/redistest"
	"github.com/pairdb/coordinator/backends/secret"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/conformance"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

// The server keeps nothing on disk and evicts keys, and its user may only get and set.
func TestResponsesConformOnAnyServer(t *testing.T) {
	server := redistest.Start(t, redistest.Options{Settings: []string{
		"maxmemory-policy allkeys-lru", "user limited on >word ~* +get +set",
	}})
	open := func(t *testing.T, ttl time.Duration) (coord.Responses, func()) {
		_, err := server.Do(t.Context(), "flushall")
		must.Succeed(t, err)
		store, err := OpenResponses(Options{
			Addresses: []string{server.Addr()}, Username: "limited", Password: secret.New("word"),
			TTL: ttl, Timeout: time.Minute, KeyPrefix: "p:",
		})
		must.Succeed(t, err)
		return store, func() {
			left, err := server.Do(t.Context(), "pttl", "p:a")
			if ms, _ := left.(int64); err != nil || ms <= 0 || ms > ttl.Milliseconds() {
				t.Errorf("the entry has the TTL %v ms, and the error %v", left, err)
			}
			_, err = server.Do(t.Context(), "pexpire", "p:a", 0)
			must.Succeed(t, err)
		}
	}
	conformance.Responses(t, conformance.ResponsesSuite{Open: open})
}

func TestResponsesSpreadOverACluster(t *testing.T) {
	servers := redistest.StartCluster(t, 3)
	store, err := OpenResponses(Options{Addresses: []string{servers[0].Addr()}, Cluster: true, Timeout: time.Minute})
	must.Succeed(t, err)
	defer store.Close()

	var names []string
	var entries []coord.ResponseEntry
	for letter := 'a'; letter <= 'z'; letter++ {
		names = append(names, string(letter))
		entries = append(entries, coord.ResponseEntry{Name: string(letter), Value: []byte{byte(letter)}})
	}
	must.Succeed(t, errors.Join(store.Ping(t.Context()), store.Put(t.Context(), entries)))
	values, err := store.Get(t.Context(), names)
	must.Succeed(t, err)
	for i, name := range names {
		if string(values[i]) != name {
			t.Errorf("%s has the value %q", name, values[i])
		}
	}
}

func TestResponsesFollowAFailover(t *testing.T) {
	t.Parallel()
	primary := redistest.Start(t, redistest.Options{})
	replica := redistest.Start(t, redistest.Options{ReplicaOf: primary})
	sentinel := redistest.StartSentinel(t, "responses", primary)
	store, err := OpenResponses(Options{Addresses: []string{sentinel.Addr()}, MasterName: "responses"})
	must.Succeed(t, err)
	defer store.Close()

	stores := func(name string) bool {
		return store.Put(t.Context(), []coord.ResponseEntry{{Name: name, Value: []byte("2")}}) == nil
	}
	must.Eventually(t, "the first primary stores an entry", func() bool { return stores("before") })
	must.Eventually(t, "Sentinel knows a replica to promote", func() bool {
		replicas, _ := sentinel.Do(t.Context(), "sentinel", "replicas", "responses")
		return strings.Contains(fmt.Sprint(replicas), "master-link-status:ok")
	})
	must.Succeed(t, primary.Kill())

	must.Eventually(t, "the next primary stores an entry", func() bool { return stores("after") })
	if value, err := replica.Do(t.Context(), "get", store.opts.KeyPrefix+"after"); value != "2" {
		t.Errorf("the new primary has %v, and the error %v", value, err)
	}
}
