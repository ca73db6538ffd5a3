package metrics

import (
	"cmp"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/VictoriaMetrics/metrics"
	"google.golang.org/grpc/codes"
)

const (
	// maxTenants limits the tenants that are counted by name. The others are
	// counted as "other".
	maxTenants = 100
	// tenantRotation is the time between checks for tenants that became busy.
	tenantRotation = time.Minute
	// tenantIdle is how long a tenant without requests keeps its place when
	// others need it.
	tenantIdle = 10 * time.Minute
	// One in tenantSample requests of tenants without a place is
	// counted, for at most maxCandidates tenants between two rotations.
	tenantSample  = 16
	maxCandidates = 1000
)

// Tenant counts the requests of one tenant. A tenant that loses its place and
// gets one again starts at zero, as after a restart.
type Tenant struct {
	read, written metrics.Counter // requests
	failed        metrics.Counter // for reasons that the client did not cause
	rejected      metrics.Counter // because of a limit
	micros        metrics.Counter // total duration

	counted uint64    // requests at the last rotation
	recent  uint64    // requests between the last two rotations
	busyAt  time.Time // the last rotation that found new requests
}

func (t *Tenant) requests() uint64 { return t.read.Get() + t.written.Get() }

// tenants counts requests by tenant. The counts are exact while there
// are free places. After that, busy tenants replace the least busy ones.
type tenants struct {
	places atomic.Pointer[map[string]*Tenant]
	other  Tenant
	now    func() time.Time

	mu           sync.Mutex // guards the fields below, and changes of places
	candidates   map[string]uint64
	nextRotation atomic.Int64 // Unix nanoseconds
}

func newTenants(now func() time.Time) *tenants {
	t := &tenants{now: now, candidates: map[string]uint64{}}
	t.places.Store(&map[string]*Tenant{})
	t.nextRotation.Store(now().Add(tenantRotation).UnixNano())
	return t
}

// get returns the counts for id. An id without a place may get one if it is
// known to be a tenant.
func (t *tenants) get(id string, exists bool) *Tenant {
	places := *t.places.Load()
	if tenant, ok := places[id]; ok {
		return tenant
	}
	if !exists {
		return &t.other
	}
	if len(places) < maxTenants {
		return t.place(id)
	}
	if rand.Uint32N(tenantSample) == 0 && t.mu.TryLock() {
		if _, known := t.candidates[id]; known || len(t.candidates) < maxCandidates {
			t.candidates[strings.Clone(id)]++ // id may point into a request's buffer
		}
		t.mu.Unlock()
	}
	return &t.other
}

func (t *tenants) place(id string) *Tenant {
	t.mu.Lock()
	defer t.mu.Unlock()
	places := *t.places.Load()
	if tenant, ok := places[id]; ok {
		return tenant
	}
	if len(places) >= maxTenants {
		return &t.other
	}
	tenant := &Tenant{busyAt: t.now()}
	grown := maps.Clone(places)
	grown[strings.Clone(id)] = tenant // id may point into a request's buffer
	t.places.Store(&grown)
	return tenant
}

// rotate gives places to tenants that became busy, if a rotation is due.
func (t *tenants) rotate() {
	now := t.now()
	due := t.nextRotation.Load()
	if now.UnixNano() < due || !t.nextRotation.CompareAndSwap(due, now.Add(tenantRotation).UnixNano()) {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	places := maps.Clone(*t.places.Load())
	for _, tenant := range places {
		n := tenant.requests()
		tenant.recent, tenant.counted = n-tenant.counted, n
		if tenant.recent > 0 {
			tenant.busyAt = now
		}
	}
	// The least busy ones first, and the busiest candidates.
	byRest := slices.SortedFunc(maps.Keys(places), func(a, b string) int {
		return cmp.Or(cmp.Compare(places[a].recent, places[b].recent), cmp.Compare(a, b))
	})
	byTraffic := slices.SortedFunc(maps.Keys(t.candidates), func(a, b string) int {
		return cmp.Or(cmp.Compare(t.candidates[b], t.candidates[a]), cmp.Compare(a, b))
	})
	for _, id := range byTraffic {
		if len(places) >= maxTenants {
			if len(byRest) == 0 {
				break
			}
			rest := places[byRest[0]]
			// Only if it is twice as busy, so that two similar tenants do not alternate.
			idle := now.Sub(rest.busyAt) >= tenantIdle
			if !idle && t.candidates[id]*tenantSample < 2*rest.recent+2*tenantSample {
				break
			}
			delete(places, byRest[0])
			byRest = byRest[1:]
		}
		places[id] = &Tenant{busyAt: now}
	}
	clear(t.candidates)
	t.places.Store(&places)
}

// each calls f with the tenants by id, and then with other.
func (t *tenants) each(f func(id string, tenant *Tenant)) {
	t.rotate()
	places := *t.places.Load()
	for _, id := range slices.Sorted(maps.Keys(places)) {
		f(id, places[id])
	}
	f(other, &t.other)
}

// TenantRequest counts a read, write or delete. Only a successful request proves that
// the tenant exists and can give it a place of its own.
func (s *Set) TenantRequest(id string, write bool, c codes.Code, took time.Duration) {
	t := s.tenants.get(id, c == codes.OK)
	if write {
		t.written.Inc()
	} else {
		t.read.Inc()
	}
	switch {
	case c == codes.OK:
	case c == codes.ResourceExhausted:
		t.rejected.Inc()
	case slices.Contains(faults, c):
		t.failed.Inc()
	}
	t.micros.AddInt64(max(took.Microseconds(), 0))
}

func (s *Set) addTenants() {
	s.add(family{"coordinator_tenant_requests_total", "counter",
		"Reads and writes by tenant. Only the busiest 100 are listed, the rest is counted as other.", func(w *writer) {
			s.tenants.each(func(id string, t *Tenant) {
				w.count("coordinator_tenant_requests_total", label("tenant", id)+`,operation="read"`, t.read.Get())
				w.count("coordinator_tenant_requests_total", label("tenant", id)+`,operation="write"`, t.written.Get())
			})
		}})
	each := func(name, help string, of func(*Tenant) uint64) {
		s.add(family{name, "counter", help, func(w *writer) {
			s.tenants.each(func(id string, t *Tenant) { w.count(name, label("tenant", id), of(t)) })
		}})
	}
	each("coordinator_tenant_failures_total", "Reads and writes of a tenant that failed for reasons that the client did not cause.",
		func(t *Tenant) uint64 { return t.failed.Get() })
	each("coordinator_tenant_rejections_total", "Reads and writes of a tenant that were rejected because of a limit.",
		func(t *Tenant) uint64 { return t.rejected.Get() })
	s.add(family{"coordinator_tenant_request_seconds_total", "counter", "Total duration of a tenant's reads and writes.", func(w *writer) {
		s.tenants.each(func(id string, t *Tenant) {
			w.sample("coordinator_tenant_request_seconds_total", label("tenant", id), float64(t.micros.Get())/1e6)
		})
	}})
}

// TenantTotals holds a tenant's counts since it got its place.
type TenantTotals struct {
	ID                              string
	Reads, Writes, Failed, Rejected uint64
}

// Tenants returns the tenants that are counted by name.
func (s *Set) Tenants() []TenantTotals {
	var all []TenantTotals
	s.tenants.each(func(id string, t *Tenant) {
		if t != &s.tenants.other {
			all = append(all, TenantTotals{id, t.read.Get(), t.written.Get(), t.failed.Get(), t.rejected.Get()})
		}
	})
	return all
}
