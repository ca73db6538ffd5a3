//go:build ci || soak

package scenarios

import (
	"fmt"
	"testing"

	"github.com/pairdb/coordinator/ops/test/internal/drivers"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/rpc/client"
)

// namedCalls are calls with the caller's idempotency key. The version stands for that of the key before the call.
func namedCalls(version string) map[string]drivers.Request {
	return map[string]drivers.Request{
		"put":               {Value: "put"},
		"put if absent":     {Value: "put", IfAbsent: true},
		"put if version":    {Value: "put", IfVersion: version},
		"delete":            {Value: "delete"},
		"delete if version": {Value: "delete", IfVersion: version},
		"increment":         {Value: "increment"},
		"bounded increment": {Value: "bounded increment"},
		"transaction":       {Value: "transaction"},
	}
}

// A call that every other client and the command line repeat with its idempotency key takes effect once.
func retryThroughOtherClient(t *testing.T, g *group) {
	// All clients use one tenant. None has had a response yet, as after a deploy.
	shared := g.sessions[0]
	var clients []*session
	for _, s := range g.sessions {
		guest := &session{
			group: g, driver: s.driver, addresses: s.addresses, patience: s.patience,
			tenant: shared.tenant, tokenFile: shared.tokenFile,
		}
		if s != shared {
			guest.connect(t)
			defer guest.do(t, drivers.Request{Op: "close"})
		}
		clients = append(clients, guest)
	}

	for _, first := range clients {
		for name := range namedCalls("") {
			repeatCall(t, first, clients, name)
		}
	}
}

// repeatCall makes a call through one client, and repeats it through all.
func repeatCall(t *testing.T, first *session, all []*session, name string) {
	key := fmt.Sprint(name, " by ", first.driver.Name)
	set := func(value string) string {
		write := client.WriteRequest{Tenant: first.tenant, Key: key, Value: []byte(value)}
		return must.Value(first.observer.Write(t.Context(), write))(t).Version
	}
	call := namedCalls("")[name]
	if !call.IfAbsent {
		call = namedCalls(set("5"))[name]
	}
	call.Op = "named"
	call.Key = key
	call.IdempotencyKey = key
	first.do(t, call)

	// A second execution would replace this value, or fail.
	set("7")
	for _, s := range all {
		if err := next(s.start(call, 1)).Err(); err != nil {
			t.Errorf("%s, repeated by %s: %v", key, s.driver.Name, err)
		}
	}
	if arguments := commandFor(call); arguments != nil {
		first.cluster.All().Run(append(arguments, "-tenant", first.tenant, "-idempotency-key", key)...)
	}
	if value := must.Value(first.read(t, key))(t); value != "7" {
		t.Errorf("%s: a repetition has changed the value to %q", key, value)
	}
}

// commandFor returns the arguments with which the command line makes a call, or nil if it cannot.
func commandFor(call drivers.Request) []string {
	arguments := map[string][]string{
		"put": {"put", call.Key, "1", "-ttl", "1h"}, "delete": {"delete", call.Key}, "increment": {"incr", call.Key},
	}[call.Value]
	if call.IfAbsent {
		arguments = append(arguments, "-if-absent")
	}
	if call.IfVersion != "" {
		arguments = append(arguments, "-if-version", call.IfVersion)
	}
	return arguments
}
