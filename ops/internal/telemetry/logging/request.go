package logging

import (
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
)

// Request is a finished request.
type Request struct {
	Tenant    string
	Key       string
	Operation string
	Code      string // Code is gRPC's name of the status code; "OK" means success.
	Fault     bool   // Fault is set if the request failed for a reason that the client did not cause.
	Took      time.Duration
	Err       error
	// ID returns the request id, and is called only for requests that are logged.
	ID func() string
	// Details has further names and values for the line.
	Details []any
}

// Requests logs each request that was slow, or that failed for a reason that the client did not cause.
// At level debug, all requests are logged. Requests is safe for concurrent use.
type Requests struct {
	log    hclog.Logger
	second atomic.Int64 // second is the Unix second whose log lines are being counted against requestLinesPerSecond.
	lines  atomic.Int64 // lines counts the slow and failed requests of the current second, logged or not.
	silent atomic.Int64 // silent counts the log lines that the rate limit has dropped since the last written line.
}

const (
	// slowRequest is the duration from which requests are logged as slow.
	slowRequest = time.Second
	// requestLinesPerSecond limits the log during an outage.
	requestLinesPerSecond = 100
)

// NewRequests returns a Requests that writes to log.
func NewRequests(log hclog.Logger) *Requests {
	return &Requests{log: log}
}

// Due reports whether Log would log such a request, so that the caller can skip building a Request.
func (l *Requests) Due(fault bool, took time.Duration) bool {
	return l.notable(fault, took) || l.log.IsDebug()
}

func (l *Requests) notable(fault bool, took time.Duration) bool { return fault || took >= slowRequest }

// Log logs a slow or failed request, and at level debug every request.
func (l *Requests) Log(r Request) {
	notable := l.notable(r.Fault, r.Took)
	if (!notable && !l.log.IsDebug()) || (notable && !l.admit()) {
		return
	}
	fields := []any{
		"tenant_id", r.Tenant, "key", r.Key, "operation", r.Operation,
		"duration_ms", float64(r.Took.Microseconds()) / 1000, "success", r.Code == "OK", "request_id", r.ID(),
	}
	fields = append(fields, r.Details...)
	if r.Code != "OK" {
		fields = append(fields, "code", r.Code, "error", r.Err)
	}
	if left := l.silent.Swap(0); left > 0 {
		fields = append(fields, "lines_left_out", left)
	}
	switch {
	case r.Fault:
		l.log.Warn("request failed", fields...)
	case notable:
		l.log.Warn("request was slow", fields...)
	default:
		l.log.Debug("request", fields...)
	}
}

// admit counts a line, and returns false if the limit for this second is reached.
func (l *Requests) admit() bool {
	now := time.Now().Unix()
	if second := l.second.Load(); second != now && l.second.CompareAndSwap(second, now) {
		l.lines.Store(0)
	}
	if l.lines.Add(1) > requestLinesPerSecond {
		l.silent.Add(1)
		return false
	}
	return true
}
