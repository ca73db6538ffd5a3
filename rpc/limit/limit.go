// Package limit decides which operations a coordinator accepts: each tenant's
// within the limits of the tenant, and all together only as many as the
// coordinator can finish in time.
package limit

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/pairdb/coordinator/coord"
)

// Kinds of rejections. An operation that is rejected has had no effect.
var (
	// ErrRate means that the tenant is at one of its limits.
	ErrRate = errors.New("rate limit exceeded")
	// ErrQuota means that the tenant stores as much as it may.
	ErrQuota = errors.New("quota exceeded")
	// ErrOverloaded is coord.ErrOverloaded: the coordinator has too much to do.
	ErrOverloaded = coord.ErrOverloaded
)

// Rejection is the error of an operation that is not accepted.
type Rejection struct {
	Kind  error // ErrRate, ErrQuota or ErrOverloaded
	Text  string
	After time.Duration // how long the client should wait before it tries again; 0: waiting does not help
}

func (r *Rejection) Error() string { return r.Text }
func (r *Rejection) Unwrap() error { return r.Kind }

// Defaults of Options.
const DefaultMaxInFlight, DefaultMaxBytes = 10_000, 512 << 20

// Options configure a Limiter. A zero field takes the default in brackets.
type Options struct {
	// MaxInFlight is how many operations may be in flight at once [10,000]. While operations
	// queue for too much of their timeout, the limiter accepts fewer.
	MaxInFlight int
	// MaxBytes limits the bytes of the values that are held for operations [512
	// MiB]. Half of it is for values that are being written, and half for what
	// waits for clients; see Account.
	MaxBytes int64
	// Tenant are the limits of tenants that have no limits of their own. A field
	// of 0 means no limit.
	Tenant coord.TenantLimits
	// Of returns a tenant's own limits if they are cached. It must not wait. If it
	// is nil, no tenant has any.
	Of func(tenant string) (coord.TenantLimits, bool)
	// Reload refreshes the cache behind Of if the cached tenant is missing or outdated. The limiter calls
	// Reload before a tenant's limit rejects a request. Reload may be nil.
	Reload func(ctx context.Context, tenant string) error
	// Stored measures how much tenants store. A size of -1 is unknown. If Stored is
	// nil, quotas are not enforced.
	Stored func(ctx context.Context, tenants []string) (coord.StoredSizes, error)
	// MaxTenants is how many tenants have separate limits at once [10,000]. Those
	// beyond it share one set of limits.
	MaxTenants int
}

// A tenant's own limits are looked up again after refresh, or after refreshSoon if
// they were not cached.
const (
	refresh     = 250 * time.Millisecond
	refreshSoon = 10 * time.Millisecond
)

// The limiter calls Options.Reload for a tenant at most once per reloadInterval, and waits for at most reloadWait.
const (
	reloadInterval = 500 * time.Millisecond
	reloadWait     = 100 * time.Millisecond
)

// Limiter accepts operations. It is safe for concurrent use.
type Limiter struct {
	opts   Options
	origin time.Time // times in nanoseconds count from it

	tenants sync.Map // string -> *tenant
	count   atomic.Int64
	evicted atomic.Int64 // the time of the last eviction
	others  *tenant      // all tenants beyond MaxTenants

	inFlight atomic.Int64
	bytes    atomic.Int64 // of values that clients write
	waiting  atomic.Int64 // of all accounts
	busy     atomic.Int64 // tenants with operations in flight
	window   window

	measuring atomic.Bool  // quotas
	measured  atomic.Int64 // when the last measurement began

	shed, limited atomic.Uint64 // rejections of each kind
}

// New returns a limiter.
func New(o Options) *Limiter {
	o.MaxInFlight = cmp.Or(o.MaxInFlight, DefaultMaxInFlight)
	o.MaxBytes = cmp.Or(o.MaxBytes, DefaultMaxBytes)
	o.MaxTenants = cmp.Or(o.MaxTenants, coord.DefaultTenantCacheSize)
	if o.Of == nil {
		o.Of = func(string) (coord.TenantLimits, bool) { return coord.TenantLimits{}, false }
	}
	l := &Limiter{opts: o, origin: time.Now(), others: newTenant()}
	l.window.open(int64(o.MaxInFlight))
	l.evicted.Store(-evictionInterval)
	l.measured.Store(-int64(quotaInterval))
	return l
}

var unlimited = coord.TenantLimits{
	OperationsPerSecond: coord.NoLimit, BytesPerSecond: coord.NoLimit, Concurrency: coord.NoLimit, StoredBytes: coord.NoLimit,
}

// InForce returns the limits that apply to a tenant with these own limits. A field
// without a limit is coord.NoLimit.
func (l *Limiter) InForce(own coord.TenantLimits) coord.TenantLimits {
	return own.Or(l.opts.Tenant).Or(unlimited)
}

// tenant is the state of one tenant.
type tenant struct {
	inFlight atomic.Int64
	dropped  atomic.Int64 // the size of a value for which its Account had no room; 0: none
	writing  atomic.Int64 // bytes of the values that it writes
	waiting  atomic.Int64 // bytes of its Account
	used     atomic.Int64 // the time of the last operation
	rated    atomic.Bool  // BytesPerSecond limits the tenant
	free     atomic.Int64 // until this time the tenant is known to have no limits
	reloadAt atomic.Int64 // reloadAt is the earliest time of the next reload.

	mu         sync.Mutex // protects the fields below
	own        coord.TenantLimits
	limits     coord.TenantLimits // in force
	lookedUp   int64
	operations *rate.Limiter // nil without a limit
	bytes      *rate.Limiter // likewise
	renewals   *rate.Limiter // nil before the first renewal of a lease
	quota      quota
}

func newTenant() *tenant { return &tenant{lookedUp: math.MinInt64 / 2, limits: unlimited} }

// Pass is an operation that was accepted. The zero Pass stands for none.
type Pass struct {
	tenant *tenant
	bytes  int64
	began  int64
	due    int64
	// granted is set for an operation of a Grant, which counts as in flight instead.
	granted bool
}

// InFlight returns how many operations are in flight.
func (l *Limiter) InFlight() int64 { return l.inFlight.Load() }

// Bytes returns how many bytes of values are held.
func (l *Limiter) Bytes() int64 { return l.bytes.Load() + l.waiting.Load() }

// Allowed returns how many operations may be in flight now.
func (l *Limiter) Allowed() int64 { return l.window.allowed.Load() }

// Tenants returns how many tenants have separate limits.
func (l *Limiter) Tenants() int64 { return l.count.Load() }

// Rejected returns how many operations were rejected because of a tenant's limits,
// and how many because of the load.
func (l *Limiter) Rejected() (limits, load uint64) { return l.limited.Load(), l.shed.Load() }

// Enter accepts an operation of a tenant that writes a value of this size, makes the
// tenant store more by at most stores, and must end before a deadline, or rejects it with a
// *Rejection. An operation that was accepted must Leave.
func (l *Limiter) Enter(id string, bytes, stores int, deadline time.Time) (Pass, error) {
	now := l.now()
	t := l.tenant(id, now)
	if err := l.checkLoad(t, int64(bytes)); err != nil {
		l.shed.Add(1)
		return Pass{}, err
	}
	if now < t.free.Load() {
		l.begin(t)
	} else if err := l.confirmed(t, id, func() error { return l.checkLimits(t, id, bytes, int64(stores), now) }); err != nil {
		l.limited.Add(1)
		return Pass{}, err
	}
	if bytes > 0 {
		l.bytes.Add(int64(bytes))
		t.writing.Add(int64(bytes))
	}
	t.used.Store(now)
	return Pass{tenant: t, bytes: int64(bytes), began: now, due: int64(deadline.Sub(l.origin))}, nil
}

func (l *Limiter) now() int64 { return int64(time.Since(l.origin)) }

// begin counts an operation as in flight.
func (l *Limiter) begin(t *tenant) {
	l.inFlight.Add(1)
	if t.inFlight.Add(1) == 1 {
		l.busy.Add(1)
	}
}

// Leave ends an operation that has read a value of this size, or has failed. The
// size counts against the tenant's next operations.
func (l *Limiter) Leave(p Pass, found int, failure error) {
	t := p.tenant
	if t == nil {
		return
	}
	now := l.now()
	if p.bytes > 0 {
		l.bytes.Add(-p.bytes)
		t.writing.Add(-p.bytes)
	}
	if found > 0 && t.rated.Load() {
		t.mu.Lock()
		if t.bytes != nil {
			spend(t.bytes, found, l.origin.Add(time.Duration(now)))
		}
		t.mu.Unlock()
	}
	var inFlight int64
	if p.granted {
		inFlight = l.inFlight.Load()
	} else if inFlight = l.inFlight.Add(-1) + 1; t.inFlight.Add(-1) == 0 {
		l.busy.Add(-1)
	}
	if used := p.used(now, failure); used >= 0 {
		l.window.note(used, inFlight, now)
	}
}

// tookAWhile is how long clients wait at least before they give up because of a queue.
const tookAWhile = 50 * time.Millisecond

// used returns how much of its time an operation has used, as a part of whole. It
// returns -1 if that says nothing about the queue: the operation was rejected, has
// waited for a quorum that is unavailable, or its client soon went away.
func (p *Pass) used(now int64, failure error) int64 {
	took := now - p.began
	switch {
	case failure == nil, errors.Is(failure, coord.ErrKeyNotFound):
		return min(took*whole/max(p.due-p.began, 1), whole)
	case took >= int64(tookAWhile) && errors.Is(failure, coord.ErrDeadlineExceeded) && !errors.Is(failure, coord.ErrNoQuorum):
		return whole
	}
	return -1
}

// tenant returns the state of a tenant.
func (l *Limiter) tenant(id string, now int64) *tenant {
	if t, ok := l.tenants.Load(id); ok {
		return t.(*tenant)
	}
	if l.count.Load() >= int64(l.opts.MaxTenants) {
		l.evictIdle(now)
		if l.count.Load() >= int64(l.opts.MaxTenants) {
			return l.others
		}
	}
	// The id is copied, because it would keep the memory of its request.
	t, known := l.tenants.LoadOrStore(strings.Clone(id), newTenant())
	if !known {
		l.count.Add(1)
	}
	return t.(*tenant)
}

// idle is how long a tenant may be inactive before its state is dropped. After it,
// the tenant has its full rates again, except for its deficit.
const idle = 2 * time.Second

// evictionInterval is the minimum time between two evictions, in nanoseconds. Otherwise
// requests with invented tenants would cause one eviction each.
const evictionInterval = int64(idle / 10)

// evictIdle drops the state of idle tenants.
func (l *Limiter) evictIdle(now int64) {
	if last := l.evicted.Load(); now-last < evictionInterval || !l.evicted.CompareAndSwap(last, now) {
		return
	}
	l.tenants.Range(func(id, value any) bool {
		t := value.(*tenant)
		if t.inFlight.Load() == 0 && t.waiting.Load() == 0 && now-t.used.Load() > int64(idle) && l.tenants.CompareAndDelete(id, value) {
			l.count.Add(-1)
		}
		return true
	})
}

// checkLimits counts an operation as in flight and against the tenant's limits, or
// rejects it.
func (l *Limiter) checkLimits(t *tenant, id string, bytes int, stores, now int64) error {
	at := l.origin.Add(time.Duration(now))
	t.mu.Lock()
	defer t.mu.Unlock()
	if now-t.lookedUp > int64(refresh) {
		l.lookUp(t, id, now)
	}
	if most := t.limits.Concurrency; most != coord.NoLimit && t.inFlight.Load() >= most {
		return &Rejection{ErrRate, fmt.Sprintf("%v: the tenant has %d operations in flight, its limit", ErrRate, most), defaultRetry}
	}
	if stores > 0 && t.limits.StoredBytes != coord.NoLimit {
		l.measureSoon(t, now)
		if err := t.quota.check(t.limits.StoredBytes, stores); err != nil {
			return err
		}
	}
	// A value may exceed the rate of one second. It is accepted while the tenant has no
	// deficit, and the following operations wait.
	if t.bytes != nil {
		if wait := untilOne(t.bytes, at); wait > 0 {
			return &Rejection{ErrRate, fmt.Sprintf("%v: the tenant's limit is %d bytes of values per second", ErrRate, t.limits.BytesPerSecond), wait}
		}
	}
	if t.operations != nil && !t.operations.AllowN(at, 1) {
		return &Rejection{ErrRate, fmt.Sprintf("%v: the tenant's limit is %d operations per second", ErrRate, t.limits.OperationsPerSecond), untilOne(t.operations, at)}
	}
	if t.bytes != nil && bytes > 0 {
		spend(t.bytes, bytes, at)
	}
	if t.limits.StoredBytes != coord.NoLimit {
		t.quota.written += stores
	}
	l.begin(t)
	return nil
}

// confirmed runs a check of a tenant's limits, and repeats a failed check with reloaded limits. A rejected
// request never reaches the engine, so nothing else would refresh the limits that caused the rejection.
func (l *Limiter) confirmed(t *tenant, id string, check func() error) error {
	err := check()
	if err != nil && l.reload(t, id) {
		return check()
	}
	return err
}

// reload refreshes a tenant's limits, unless the last reload is recent. The result is false if reload did nothing.
func (l *Limiter) reload(t *tenant, id string) bool {
	now, due := l.now(), t.reloadAt.Load()
	if now < due || t == l.others || l.opts.Reload == nil || !t.reloadAt.CompareAndSwap(due, now+int64(reloadInterval)) {
		return false
	}
	ctx, cancel := context.WithTimeout(context.Background(), reloadWait)
	defer cancel()
	err := l.opts.Reload(ctx, id)
	t.mu.Lock()
	defer t.mu.Unlock()
	if errors.Is(err, coord.ErrTenantNotFound) {
		t.own, t.quota.stored = coord.TenantLimits{}, 0
	}
	l.lookUp(t, id, now)
	return true
}

// lookUp updates the limits in force for a tenant.
func (l *Limiter) lookUp(t *tenant, id string, now int64) {
	// If the limits are not cached, the tenant keeps those that it had. The
	// operation that is about to start loads them into the cache.
	wait := refreshSoon
	if own, known := l.opts.Of(id); known && t != l.others {
		t.own, wait = own, refresh
	}
	before := t.limits
	t.limits, t.lookedUp = l.InForce(t.own), now-int64(refresh-wait)
	if t == l.others || l.opts.Stored == nil {
		t.limits.StoredBytes = coord.NoLimit // their sizes cannot be told apart
	}
	if t.limits.OperationsPerSecond != before.OperationsPerSecond {
		t.operations = newRate(t.limits.OperationsPerSecond)
	}
	if t.limits.BytesPerSecond != before.BytesPerSecond {
		t.bytes = newRate(t.limits.BytesPerSecond)
		t.rated.Store(t.bytes != nil)
	}
	if t.limits == unlimited {
		t.free.Store(now + int64(wait))
	} else {
		t.free.Store(0)
	}
}

// newRate returns a limiter that has a burst of one second, and nil if
// there is no limit.
func newRate(perSecond int64) *rate.Limiter {
	if perSecond == coord.NoLimit {
		return nil
	}
	return rate.NewLimiter(rate.Limit(perSecond), int(perSecond))
}

// defaultRetry is how long clients are asked to wait if nothing better is known,
// and maxRetry the longest time that they are asked to wait.
const (
	defaultRetry = 100 * time.Millisecond
	maxRetry     = time.Minute
)

// untilOne returns how long it takes until r permits one more. It is 0, or at least
// a millisecond.
func untilOne(r *rate.Limiter, now time.Time) time.Duration {
	missing := 1 - r.TokensAt(now)
	if missing <= 0 {
		return 0
	}
	return time.Duration(min(max(missing/float64(r.Limit())*float64(time.Second), float64(time.Millisecond)), float64(maxRetry)))
}

// spend counts n against r, even if r permits fewer. R then permits nothing until
// the rest is paid off.
func spend(r *rate.Limiter, n int, now time.Time) {
	burst := r.Burst()
	r.SetBurstAt(now, max(n, burst)) // r accepts no more than its burst at once
	r.ReserveN(now, n)
	r.SetBurstAt(now, burst)
}
