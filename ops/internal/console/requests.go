package console

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	// maxGroups limits the rows of slow and failed requests that are remembered. Similar requests share a row.
	maxGroups = 100
	// sameMoment is the longest time between two similar requests that still share a row on the page.
	sameMoment = time.Minute
	// maxKeyBytes and maxErrorBytes limit the strings that are kept of a request.
	maxKeyBytes   = 128
	maxErrorBytes = 512
	// SlowRequest is the duration from which successful requests are remembered.
	SlowRequest = 100 * time.Millisecond
)

// Request is a request that was slow, or that failed for a reason that the client did not cause.
type Request struct {
	At        time.Time
	Operation string
	Tenant    string
	Key       string
	Code      string
	Took      time.Duration
	Err       error
}

// Requests remembers the latest slow and failed requests. Similar requests that are close in time form
// a group. Requests is safe for concurrent use.
type Requests struct {
	mu     sync.Mutex
	groups []requestGroup // groups is ordered by the time of the first request.
	seen   uint64         // seen counts all requests ever added.
}

// requestGroup summarizes requests with the same tenant, operation and outcome. Key and Error
// come from the slowest request.
type requestGroup struct {
	FirstMillis int64   `json:"first"`
	LastMillis  int64   `json:"last"`
	Count       int     `json:"count"`
	Operation   string  `json:"operation"`
	Tenant      string  `json:"tenant"`
	Outcome     string  `json:"outcome"` // Outcome is "slow", "rejected", "client left", or a failure's code.
	Failed      bool    `json:"failed"`
	TookMillis  float64 `json:"took_ms"`
	Key         string  `json:"key"`
	Error       string  `json:"error"`
}

// outcome names what happened to a request, and whether the service failed.
func (q *Request) outcome() (name string, failed bool) {
	switch {
	case q.Code == "OK":
		return "slow", false
	case q.Code == "Canceled" || errors.Is(q.Err, context.Canceled):
		return "client left", false
	case q.Code == "ResourceExhausted":
		return "rejected", false
	case q.Code == "NotFound": // An absent key is a correct response, which is here only because it was slow.
		return "slow", false
	}
	return q.Code, true
}

// Add remembers a request, and copies the request's strings.
func (r *Requests) Add(q Request) {
	outcome, failed := q.outcome()
	tenant := cut(q.Tenant, maxKeyBytes)
	at := q.At.UnixMilli()
	took := millis(q.Took)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.seen++
	var g *requestGroup
	for i := len(r.groups) - 1; i >= 0 && g == nil; i-- {
		o := &r.groups[i]
		if o.Operation == q.Operation && o.Tenant == tenant && o.Outcome == outcome &&
			at-o.LastMillis < sameMoment.Milliseconds() {
			g = o
		}
	}
	if g == nil {
		if len(r.groups) == maxGroups {
			r.groups = slices.Delete(r.groups, 0, 1)
		}
		r.groups = append(r.groups, requestGroup{
			FirstMillis: at, Operation: q.Operation, Tenant: tenant, Outcome: outcome, Failed: failed, TookMillis: -1,
		})
		g = &r.groups[len(r.groups)-1]
	}
	g.Count++
	g.LastMillis = max(g.LastMillis, at)
	if took <= g.TookMillis {
		return
	}
	g.TookMillis = took
	g.Key = cut(q.Key, maxKeyBytes)
	g.Error = ""
	if q.Err != nil {
		g.Error = cut(q.Err.Error(), maxErrorBytes)
	}
}

// since returns how many slow or failed requests were ever added and, unless the caller has seen that many already,
// all remembered groups of requests. The group with the latest request comes first.
func (r *Requests) since(seen uint64) (all uint64, groups []requestGroup) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.seen == seen {
		return seen, nil
	}
	groups = slices.Clone(r.groups)
	slices.SortStableFunc(groups, func(a, b requestGroup) int { return cmp.Compare(a.LastMillis, b.LastMillis) })
	slices.Reverse(groups)
	return r.seen, groups
}

// cut returns a copy of at most n bytes of s.
func cut(s string, n int) string {
	if len(s) <= n {
		return strings.Clone(s)
	}
	return strings.ToValidUTF8(s[:n], "") + "…"
}

func millis(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }
