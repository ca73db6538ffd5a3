package parity

import (
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/rejections"
)

const (
	oldValue = "1" // of every key before a request
	newValue = "2"
	maxValue = 1 << 10
)

// rules are what every protocol promises.
var rules = []struct {
	name     string
	settings settings
	replicas int
	check    func(*trial)
}{
	{name: "a request with several keys runs at the allowed pace", check: func(t *trial) {
		const rate = 20
		t.limit(coord.LimitsChange{OperationsPerSecond: new(int64(rate)), Concurrency: new(int64(4))})
		for _, r := range t.requests("", func(r request) bool { return r.several }) {
			keys := t.prepare(50)
			time.Sleep(time.Second)
			began := time.Now()
			results := r.send(keys, newValue)
			if failed := slices.IndexFunc(results, func(r result) bool { return r.reason != "" }); failed >= 0 {
				t.t.Errorf("%s: %+v", r.name, results[failed])
			}
			if took, least := time.Since(began), time.Duration(len(keys)-rate)*time.Second/rate; took < least {
				t.t.Errorf("%s took %v of virtual time, want at least %v", r.name, took, least)
			}
			if changed := t.changed(keys); r.writes && len(changed) != len(keys) {
				t.t.Errorf("%s has changed %d of %d keys", r.name, len(changed), len(keys))
			}
		}
	}},
	{name: "an error about an invalid key describes the whole", check: func(t *trial) {
		for _, r := range t.requests("", func(r request) bool { return r.several && r.writes }) {
			keys := t.prepare(4)
			results := r.send(slices.Insert(slices.Clone(keys), 4, strings.Repeat("k", coord.MaxKeyBytes+1)), newValue)
			if last := results[len(results)-1]; last.reason != "INVALID_REQUEST" || last.outcome != "not_applied" {
				t.t.Errorf("%s: %+v, want INVALID_REQUEST and not_applied", r.name, last)
			}
			t.checkOutcomes(r, keys, results)
		}
	}},
	{name: "an error after a part has succeeded describes the whole", replicas: 1, check: func(t *trial) {
		for _, r := range t.requests("", func(r request) bool { return r.several && r.writes }) {
			keys := t.prepare(20)
			down := t.Node("n1")
			// The first key is on a node that stays up, because a transaction ends at a failure.
			first := slices.IndexFunc(keys, func(key string) bool { head := down.Head(key); return !head.Exists() })
			keys[0], keys[first] = keys[first], keys[0]
			down.SetReach(cluster.Rejected)
			results := r.send(keys, newValue)
			t.Heal()
			t.Converge()
			if changed := t.changed(keys); (len(changed) == 0) != r.atomic || len(changed) == len(keys) {
				t.t.Errorf("%s has changed %d of %d keys; atomic: %t", r.name, len(changed), len(keys), r.atomic)
			}
			t.checkOutcomes(r, keys, results)
		}
	}},
	{name: "an empty safeguard is honoured or rejected", check: func(t *trial) {
		keys := t.prepare(1)
		for name, r := range t.connect(t.site, "").emptySafeguards(keys[0]) {
			if r.reason != "INVALID_REQUEST" && r.reason != "CONDITION_NOT_MET" {
				t.t.Errorf("%s: %+v", name, r)
			}
		}
		if len(t.changed(keys)) > 0 {
			t.t.Error("the key has changed")
		}
	}},

	{name: "a request needs a token", settings: settings{tokens: true}, check: func(t *trial) {
		t.rejects(t.requests("", all), newValue, nil, "UNAUTHENTICATED")
	}},
	{name: "an expired token ends access", settings: settings{tokens: true}, check: func(t *trial) {
		if t.name == rejections.Redis {
			return // The connection ends instead: see TestRedisConnectionEndsWithItsToken.
		}
		requests := t.requests(t.token(2*time.Second, "*", "admin"), all)
		time.Sleep(2 * time.Second)
		t.rejects(requests, newValue, nil, "UNAUTHENTICATED")
	}},
	{name: "a removed key ends access", settings: settings{tokens: true}, check: func(t *trial) {
		requests := t.requests(t.token(time.Hour, "*", "admin"), all)
		t.replaceKey()
		t.rejects(requests, newValue, nil, "UNAUTHENTICATED")
	}},
	{name: "a stream ends with its token", settings: settings{tokens: true}, check: func(t *trial) {
		began := time.Now()
		if t.connect(t.site, t.token(5*time.Second, cluster.Tenant)).watch() {
			if took := time.Since(began); took < 4*time.Second || took > 6*time.Second {
				t.t.Errorf("a watch with a token for 5s lasted %v of virtual time", took)
			}
		}
	}},
	{name: "a token reaches only its tenant", settings: settings{tokens: true}, check: func(t *trial) {
		requests := t.requests(t.token(time.Hour, "other"), func(r request) bool { return r.scope != ofSession })
		t.rejects(requests, newValue, nil, "FORBIDDEN", "UNAUTHENTICATED") // AUTH of Redis has failed
	}},
	{name: "a tenant does not administer", settings: settings{tokens: true}, check: func(t *trial) {
		t.rejects(t.requests(t.token(time.Hour, "*"), func(r request) bool { return r.scope == ofCluster }), newValue,
			nil, "FORBIDDEN")
	}},
	{
		name:     "errors do not name storage nodes to a tenant",
		settings: settings{tokens: true},
		replicas: 1,
		check: func(t *trial) {
			keys := t.prepare(2)
			requests := t.requests(t.token(time.Hour, cluster.Tenant), func(r request) bool { return r.several })
			for _, id := range []string{"n1", "n2", "n3"} {
				t.Node(id).SetReach(cluster.Rejected)
			}
			for _, r := range requests {
				for _, result := range r.send(keys, newValue) {
					if regexp.MustCompile(`\bn[1-3]\b`).MatchString(result.message) {
						t.t.Errorf("%s: %+v", r.name, result)
					}
				}
			}
			t.Heal()
		},
	},
	{name: "a storage node only joins", settings: settings{tokens: true}, check: func(t *trial) {
		requests := t.requests(t.token(time.Hour, "", "storage"), func(r request) bool {
			return r.scope != ofSession && r.name != "AddStorageNode" && r.name != "add-storage-node"
		})
		t.rejects(requests, newValue, nil, "FORBIDDEN", "UNAUTHENTICATED")
	}},
	{name: "a web page of another origin is rejected", check: func(t *trial) {
		keys := t.prepare(1)
		conn := t.dial(t.name)
		body := fmt.Sprintf(`{"tenant_id":%q,"key":%q,"value":"new"}`, cluster.Tenant, keys[0])
		if t.name == rejections.Redis {
			body = fmt.Sprintf("AUTH %s none\r\nDEL %s\r\n", cluster.Tenant, keys[0])
		}
		go fmt.Fprintf(conn, "POST /v1/key-value HTTP/1.1\r\nHost: localhost\r\nOrigin: https://example.com\r\n"+
			"Sec-Fetch-Site: cross-site\r\n"+
			"Content-Type: text/plain\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%s", len(body), body)
		must.Succeed(t.t, conn.SetReadDeadline(time.Now().Add(time.Second)))
		if response, err := io.ReadAll(conn); err != nil || len(t.changed(keys)) > 0 {
			t.t.Errorf("the key has changed, or the connection stays open: %q, %v", response, err)
		}
	}},

	{name: "the rate limit applies", check: func(t *trial) {
		t.limit(coord.LimitsChange{OperationsPerSecond: new(int64(5))})
		t.rejects(t.requests("", func(r request) bool { return r.scope == ofKeys && r.name != "ReleaseLease" }),
			newValue, t.exhaust, "RATE_LIMIT_EXCEEDED")
	}},
	{
		name:     "the size limit applies",
		settings: settings{Options: entry.Options{MaxValue: maxValue}},
		check: func(t *trial) {
			t.rejects(t.requests("", func(r request) bool { return r.stores }), strings.Repeat("v", maxValue+1), nil,
				"INVALID_REQUEST")
		},
	},
	{name: "a freeze applies", check: func(t *trial) {
		keys := t.prepare(2)
		t.freeze(true)
		for _, r := range t.requests("", func(r request) bool { return r.writes && r.scope != ofCluster }) {
			// Leases, and transactions that would change nothing, get their usual responses.
			for _, result := range r.send(keys, newValue) {
				if r.stores && (result.reason != frozen || result.outcome != "not_applied") {
					t.t.Errorf("%s: %+v, want %s and not_applied", r.name, result, frozen)
				}
			}
		}
		if changed := t.changed(keys); len(changed) > 0 {
			t.t.Errorf("the keys %v have changed", changed)
		}
	}},
	{name: "a closed tenant refuses callers without a token", check: func(t *trial) { t.refusesWhileClosed("") }},
	{name: "a closed tenant refuses its clients", settings: settings{tokens: true}, check: func(t *trial) {
		t.refusesWhileClosed(t.token(time.Hour, "*"))
	}},
	{name: "a closed tenant serves an administrator", settings: settings{tokens: true}, check: func(t *trial) {
		keys := t.prepare(1)
		t.setClosed(true)
		admin := t.connect(t.site, t.token(time.Hour, cluster.Tenant, "admin"))
		if value, err := admin.Get(keys[0]); err != nil || value != oldValue {
			t.t.Errorf("got %q and %v, want the value", value, err)
		}
	}},
	{name: "a closed tenant ends its streams", check: func(t *trial) {
		var closing sync.WaitGroup
		closing.Go(func() {
			time.Sleep(time.Second)
			t.setClosed(true)
		})
		watched := t.connect(t.site, "").watch()
		closing.Wait()
		if watched && t.gate.Rejections().Of(t.name, closed) == 0 {
			t.t.Error("the stream has ended for another reason")
		}
	}},
	{name: "the quota applies", check: func(t *trial) {
		t.limit(coord.LimitsChange{StoredBytes: new(int64(maxValue))})
		t.rejects(t.requests("", func(r request) bool { return r.stores }), strings.Repeat("v", 2*maxValue), nil,
			"QUOTA_EXCEEDED")
	}},
	{name: "the connection limit rejects visibly", settings: settings{maxConnections: 2}, check: func(t *trial) {
		for range 2 {
			_, err := t.connect(t.site, "").Get("k")
			must.Succeed(t.t, err)
		}
		began := time.Now()
		if _, err := t.connect(t.site, "").Get("k"); err == nil || time.Since(began) > 5*time.Second {
			t.t.Errorf("beyond the limit: %v after %v of virtual time", err, time.Since(began))
		}
		if t.gate.Rejections().Of(t.name, rejections.ConnectionLimit) == 0 {
			t.t.Error("no rejection was counted")
		}
	}},
	{
		name:     "strangers get a few seconds, and keep nobody out",
		settings: settings{tokens: true, maxConnections: 4},
		check: func(t *trial) {
			var last io.Reader
			for range 20 {
				conn := t.dial(t.name)
				must.Succeed(t.t, conn.SetReadDeadline(time.Now().Add(20*time.Second)))
				last = conn
				synctest.Wait()
			}
			if _, err := t.connect(t.site, t.token(time.Hour, cluster.Tenant)).Get("k"); err != nil {
				t.t.Errorf("a client with a token: %v", err)
			}
			if _, err := io.Copy(io.Discard, last); err != nil {
				t.t.Errorf("a silent connection was not closed: %v", err)
			}
		},
	},
}

func TestRules(t *testing.T) {
	for _, rule := range rules {
		t.Run(rule.name, func(t *testing.T) {
			t.Parallel()
			for _, p := range protocols {
				t.Run(string(p.name), func(t *testing.T) {
					cluster.InVirtualTime(t, func(t *testing.T) {
						c := newCluster(t, cluster.Config{
							Latency: 100 * time.Microsecond, ReplicationFactor: rule.replicas,
						}, 1)
						rule.check(&trial{site: newSite(t, c, c.Engine(), rule.settings), protocol: p})
					})
				})
			}
		})
	}
}

// trial is the check of one rule for one protocol.
type trial struct {
	*site
	protocol
	prepared int // keys
}

func all(request) bool { return true }

// requests connects with a token, and returns the protocol's requests that want selects.
func (t *trial) requests(token string, want func(request) bool) []request {
	c := t.connect(t.site, token)
	if redis, ok := c.(*redisClient); ok && t.verifier != nil {
		// COMMAND needs a token. Its requests then use the other connection.
		lister := connectRedis(t.site, t.token(time.Hour, cluster.Tenant)).(*redisClient)
		defer func() { *lister = *redis }()
		c = lister
	}
	return slices.DeleteFunc(c.requests(), func(r request) bool { return !want(r) })
}

// prepare returns new keys that have oldValue.
func (t *trial) prepare(count int) []string {
	t.prepared++
	return t.Fill(fmt.Sprint("k", t.prepared, "-"), count, oldValue)
}

func (t *trial) changed(keys []string) []string {
	return slices.DeleteFunc(slices.Clone(keys), func(key string) bool {
		return t.Get(key) == oldValue && t.Get(key+"-new") == ""
	})
}

// checkOutcomes checks what the results say about each key.
func (t *trial) checkOutcomes(r request, keys []string, results []result) {
	changed := t.changed(keys)
	for i, key := range keys {
		result := results[min(i, len(results)-1)]
		is := slices.Contains(changed, key)
		if (is && result.outcome == "not_applied") || (!is && result.reason == "") {
			t.t.Errorf("%s: key %d has changed: %v, and the response is %+v", r.name, i, is, result)
		}
	}
}

// rejects checks that each request fails for one of the reasons, is counted, and changes nothing.
// Before, unless it is nil, is called before each.
func (t *trial) rejects(requests []request, value string, before func(), reasons ...string) {
	keys := t.prepare(2)
	counted := func() (n uint64) {
		for _, reason := range reasons {
			n += t.gate.Rejections().Of(t.name, rejections.Reason(reason))
		}
		return n
	}
	for _, r := range requests {
		if before != nil {
			before()
		}
		count := counted()
		for _, result := range r.send(keys, value) {
			if !slices.Contains(reasons, result.reason) || result.outcome == "in_doubt" ||
				strings.HasPrefix(result.message, "TRYAGAIN") {
				t.t.Errorf("%s: %+v, want one of %v", r.name, result, reasons)
			}
		}
		synctest.Wait()
		if counted() == count {
			t.t.Errorf("%s: no rejection was counted", r.name)
		}
	}
	if changed := t.changed(keys); len(changed) > 0 {
		t.t.Errorf("the keys %v have changed", changed)
	}
}
