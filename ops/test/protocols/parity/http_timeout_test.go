package parity

import (
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

const timeoutHeader = "PairDB-Timeout-Ms"

func withHTTPClient(t *testing.T, check func(*site, *httpClient)) {
	cluster.InVirtualTime(t, func(t *testing.T) {
		c := newCluster(t, cluster.Config{Latency: 100 * time.Microsecond}, 1)
		s := newSite(t, c, c.Engine(), settings{})
		check(s, connectHTTP(s, "").(*httpClient))
	})
}

func TestHTTPTimeoutEndsEveryRequest(t *testing.T) {
	withHTTPClient(t, func(s *site, c *httpClient) {
		keys := s.Fill("k", 2, oldValue)
		c.headers = []string{timeoutHeader, "20"}
		for _, id := range []string{"n1", "n2", "n3"} {
			s.Node(id).SetReach(cluster.Silent)
		}
		for _, r := range c.requests() {
			if r.scope != ofKeys {
				continue
			}
			began := time.Now()
			want := ""
			if r.writes { // A batch does not wait for its operations after the deadline.
				want = map[bool]string{false: "not_applied", true: "in_doubt"}[r.several]
			}
			got := r.send(keys, newValue)[0]
			took := time.Since(began)
			if took != 20*time.Millisecond || got.reason != "DEADLINE_EXCEEDED" || got.outcome != want {
				s.t.Errorf("%s: %+v after %v of virtual time", r.name, got, took)
			}
		}
		s.Heal()
		time.Sleep(s.gate.MaxTimeout()) // The operations of an abandoned batch run until their own deadline.
	})
}

// The outcome is certain only if the coordinator knows the deadline. A client that merely disconnects learns nothing.
func TestHTTPTimeoutGivesACertainOutcome(t *testing.T) {
	withHTTPClient(t, func(s *site, c *httpClient) {
		const tenant = "/v1/tenants/" + cluster.Tenant
		r, _, _ := c.do(http.MethodPost, tenant+"/leases/?name=l", `{"holder":"a"}`)
		must.Succeed(s.t, r.err())
		r, _, _ = c.do(http.MethodPost, tenant+"/leases/?name=l",
			`{"holder":"b","wait_ms":60000}`, timeoutHeader, "100")
		if r.reason != "DEADLINE_EXCEEDED" || r.outcome != "not_applied" {
			s.t.Errorf("a wait for a lease: %+v", r)
		}

		s.limit(coord.LimitsChange{OperationsPerSecond: new(int64(10))})
		var steps []string
		for key := range strings.SplitSeq("abcdefghijklmno", "") {
			steps = append(steps, `{"kind":"KIND_WRITE","key":"`+key+`"}`)
		}
		body := `{"then":[` + strings.Join(steps, ",") + `]}`
		r, _, _ = c.do(http.MethodPost, tenant+"/transactions", body, timeoutHeader, "100")
		if r.reason != "RATE_LIMIT_EXCEEDED" || r.outcome != "not_applied" {
			s.t.Errorf("a transaction that the rate does not permit in time: %+v", r)
		}
		r, _, _ = c.do(http.MethodPost, tenant+"/transactions", body)
		must.Succeed(s.t, r.err())
	})
}

func TestHTTPStreamsIgnoreTheTimeout(t *testing.T) {
	withHTTPClient(t, func(s *site, c *httpClient) {
		for _, path := range []string{"/watch", "/leases/?name=l&follow=true"} {
			began := time.Now()
			response, err := c.open(http.MethodGet, "/v1/tenants/"+cluster.Tenant+path, "", timeoutHeader, "100")
			must.Succeed(s.t, err)
			_, err = io.Copy(io.Discard, response.Body)
			response.Body.Close()
			if time.Since(began) < c.client.Timeout {
				s.t.Errorf("%s has ended after %v of virtual time: %v", path, time.Since(began), err)
			}
		}
	})
}

// A proxy repeats a write that was stored, and the coordinator cannot read what the first copy has left.
func TestRepeatedWriteWithoutItsRecordIsInDoubt(t *testing.T) {
	cluster.InVirtualTime(t, func(t *testing.T) {
		nodes := newCluster(t, cluster.Config{Latency: 100 * time.Microsecond, ClusterStore: true}, 1)
		s := newSite(t, nodes, nodes.Engine(), settings{})
		c := connectHTTP(s, "").(*httpClient)
		calls := []string{
			`{"idempotency_key":"a","op":"put","key":"a","value":""}`,
			`{"idempotency_key":"b","op":"put","key":"b","value":"","if_none_match":"*"}`,
			`{"idempotency_key":"c","op":"delete","key":"c","timeout_ms":500}`,
			`{"idempotency_key":"d","op":"transact","transaction":` + addOne + `}`,
		}
		expect := func(outcome string) {
			for _, r := range c.gather(calls...) {
				if r.Error.Outcome != outcome {
					s.t.Errorf("%+v, want the outcome %q", r, outcome)
				}
			}
		}
		expect("")
		for _, reach := range []cluster.Reach{cluster.Rejected, cluster.Silent} {
			s.Node("n1").SetReach(reach)
			s.Node("n2").SetReach(reach)
			expect("in_doubt")
		}
		s.Heal()
	})
}
