// Package health reports to orchestrators and operators whether a process is alive and ready for requests,
// and whether the process's dependencies work.
package health

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"
)

const (
	// probeTimeout limits one probe of a dependency.
	probeTimeout = time.Second
	// keep is how long the result of a probe is reused, so that frequent health checks do not load a dependency.
	keep = time.Second
)

// Health is the state of this process, and is safe for concurrent use. The process is ready after Opened and
// RingLoaded were called, and until Draining is called. Only a dependency that was added with Require affects
// readiness, because requests that do not need a failed dependency are still served.
type Health struct {
	// Verdict, if set before the first request, returns a diagnosis of the cluster,
	// which the readiness response includes.
	Verdict func() any

	mu         sync.Mutex
	opened     bool
	waiting    string
	ringLoaded bool
	draining   bool
	isolated   bool
	dormant    func() error // dormant may be nil.
	checks     []*check
	required   []*check
	changed    func(name string, err error)
}

// New returns the health of a starting process without dependencies. The callback changed gets the error
// when a dependency fails, and nil when the dependency recovers. The callback may be nil, and is not called
// before Opened or after Draining.
func New(changed func(name string, err error)) *Health {
	return &Health{changed: changed}
}

// report passes on a change, unless the process is shutting down, and so closes its stores itself.
func (h *Health) report(name string, err error) {
	h.mu.Lock()
	draining := h.draining
	h.mu.Unlock()
	if h.changed != nil && !draining {
		h.changed(name, err)
	}
}

// Check adds a dependency, or replaces the dependency with the same name. The function probe returns nil if the
// dependency works. Each probe runs in a new goroutine with a timeout of one second, never twice at once.
func (h *Health) Check(name string, probe func(context.Context) error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	c := &check{name: name, probe: probe, changed: h.report}
	h.checks = slices.Clone(h.checks) // Copy first, because readers use the old slice without the lock.
	if at := slices.IndexFunc(h.checks, func(c *check) bool { return c.name == name }); at >= 0 {
		h.checks[at] = c
	} else {
		h.checks = append(h.checks, c)
	}
}

// Require is like Check, but the process is not ready while the dependency fails.
func (h *Health) Require(name string, probe func(context.Context) error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	c := &check{name: name, probe: probe, changed: h.report}
	h.checks = append(h.checks, c)
	h.required = append(h.required, c)
}

// Waiting records the startup step that has not succeeded yet, such as "open the metadata store".
func (h *Health) Waiting(what string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.waiting = what
}

// Opened records that all stores are open.
func (h *Health) Opened() { h.set(&h.opened) }

// RingLoaded records that the ring of storage nodes is known.
func (h *Health) RingLoaded() { h.set(&h.ringLoaded) }

// Draining records that the process is shutting down, and so will never be ready again.
func (h *Health) Draining() { h.set(&h.draining) }

// Isolated records whether the process is cut off from storage nodes that other coordinators
// can reach. An isolated process is not ready.
func (h *Health) Isolated(isolated bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.isolated = isolated
}

// DormantIf makes the process unready while a function, which must not wait, returns an error.
func (h *Health) DormantIf(dormant func() error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.dormant = dormant
}

func (h *Health) set(what *bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	*what = true
}

// Ready reports whether the process is ready for requests, and if not, why.
func (h *Health) Ready() (ready bool, reason string) {
	if ready, reason := h.running(); !ready {
		return false, reason
	}
	h.mu.Lock()
	required := h.required
	h.mu.Unlock()
	for _, c := range required {
		if d := c.result(true); d.Error != "" {
			return false, d.Name + ": " + d.Error
		}
	}
	return true, ""
}

// running reports whether the process has started, and is not draining, isolated or dormant.
func (h *Health) running() (ready bool, reason string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	switch {
	case h.draining:
		return false, "draining: the process is shutting down"
	case !h.opened && h.waiting != "":
		return false, "starting: cannot " + h.waiting + " yet"
	case !h.opened:
		return false, "starting: the stores are not open yet"
	case !h.ringLoaded:
		return false, "starting: the ring is not loaded yet"
	case h.isolated:
		return false, "isolated: no majority of the storage nodes responds to this coordinator, but does to another one"
	case h.dormant == nil:
		return true, ""
	}
	if err := h.dormant(); err != nil {
		return false, "dormant: " + err.Error()
	}
	return true, ""
}

// ServeLive reports that the process is alive.
func (h *Health) ServeLive(w http.ResponseWriter, _ *http.Request) {
	writeJSON(w, http.StatusOK, struct {
		Status string `json:"status"`
	}{"alive"})
}

// readiness is the response of ServeReady.
type readiness struct {
	Status  string       `json:"status"` // Status is "ready" or "not_ready".
	Reason  string       `json:"reason,omitempty"`
	Checks  []Dependency `json:"checks"`
	Verdict any          `json:"verdict,omitempty"`
}

// Dependency is the result of the last probe of a dependency.
type Dependency struct {
	Name          string  `json:"name"`
	State         string  `json:"state"` // State is "up" or "down".
	LatencyMillis float64 `json:"latency_ms"`
	Error         string  `json:"error,omitempty"`
	Cause         error   `json:"-"` // Cause is the probe's error, of which Error is the text.
}

// ServeReady responds with 200 if the process is ready, and otherwise 503 with the reason. In both
// cases the response contains the state of each dependency.
func (h *Health) ServeReady(w http.ResponseWriter, _ *http.Request) { h.serveReady(w, h) }

// ServeReadyWith is like ServeReady for a process with a second role. The process is ready only if both roles are.
func (h *Health) ServeReadyWith(second *Health) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { h.serveReady(w, h, second) }
}

func (h *Health) serveReady(w http.ResponseWriter, roles ...*Health) {
	status := http.StatusOK
	body := readiness{Status: "ready", Checks: []Dependency{}}
	for _, role := range roles {
		body.Checks = append(body.Checks, role.Dependencies()...)
		if ready, reason := role.Ready(); !ready && status == http.StatusOK {
			status = http.StatusServiceUnavailable
			body.Status = "not_ready"
			body.Reason = reason
		}
	}
	if h.Verdict != nil {
		body.Verdict = h.Verdict()
	}
	writeJSON(w, status, body)
}

// Dependencies returns the state of all dependencies, in the order of registration. The call takes
// a second at most, and reuses recent results.
func (h *Health) Dependencies() []Dependency {
	h.mu.Lock()
	checks := h.checks
	opened := h.opened
	h.mu.Unlock()
	all := make([]Dependency, len(checks))
	var probes sync.WaitGroup
	for i, c := range checks {
		probes.Go(func() { all[i] = c.result(opened) })
	}
	probes.Wait()
	return all
}

func writeJSON(w http.ResponseWriter, status int, body any) {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(body) // Encode fails only if the client is gone.
}

// check is a dependency and the result of the last probe.
type check struct {
	name    string
	probe   func(context.Context) error
	changed func(name string, err error)

	mu     sync.Mutex
	latest Dependency
	at     time.Time // at is when the last probe ended. Probes before Health.Opened leave the time zero.
	// failed is set if the dependency's last probe failed. Probes before the stores are open do not count.
	failed  bool
	running chan struct{} // running is closed when the current probe ends, and is nil between probes.
	since   time.Time     // since is when the dependency's running probe began.
}

// result returns a recent result, or runs a new probe. If a probe takes too long, the dependency counts as
// down, and no other probe starts until the slow probe has ended. So a hanging dependency blocks one
// goroutine in all. Until the stores are open, failures are expected: results are neither cached nor reported.
func (c *check) result(opened bool) Dependency {
	c.mu.Lock()
	if c.running == nil {
		if !c.at.IsZero() && time.Since(c.at) < keep {
			defer c.mu.Unlock()
			return c.latest
		}
		c.running = make(chan struct{})
		c.since = time.Now()
		go c.run(c.running, c.since, opened)
	}
	running := c.running
	since := c.since
	c.mu.Unlock()

	select {
	case <-running:
		c.mu.Lock()
		defer c.mu.Unlock()
		return c.latest
	case <-time.After(probeTimeout - time.Since(since)):
		return Dependency{Name: c.name, State: "down", LatencyMillis: millis(time.Since(since)),
			Error: fmt.Sprintf("no response within %v", probeTimeout)}
	}
}

func (c *check) run(done chan struct{}, since time.Time, counts bool) {
	ctx, cancel := context.WithTimeout(context.Background(), probeTimeout)
	defer cancel()
	err := c.probe(ctx)
	r := Dependency{Name: c.name, State: "up", LatencyMillis: millis(time.Since(since))}
	if err != nil {
		r.State = "down"
		r.Error = err.Error()
		r.Cause = err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if counts {
		if c.failed != (err != nil) {
			c.changed(c.name, err)
		}
		c.at = time.Now()
		c.failed = err != nil
	}
	c.latest = r
	c.running = nil
	close(done)
}

// millis converts d to milliseconds, with microsecond precision.
func millis(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }
