package entry

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/singleflight"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/auth"
	"github.com/pairdb/coordinator/rpc/collection"
	"github.com/pairdb/coordinator/rpc/entry/lease"
	"github.com/pairdb/coordinator/rpc/entry/listing"
	"github.com/pairdb/coordinator/rpc/entry/rejections"
	"github.com/pairdb/coordinator/rpc/entry/sample"
	"github.com/pairdb/coordinator/rpc/entry/scriptstore"
	"github.com/pairdb/coordinator/rpc/entry/turns"
	"github.com/pairdb/coordinator/rpc/entry/writelog"
	"github.com/pairdb/coordinator/rpc/limit"
)

const (
	// DefaultTimeout is the default of Options.ReadTimeout and Options.WriteTimeout.
	DefaultTimeout = 10 * time.Second
	// DefaultMaxConnections is how many connections the server of each protocol keeps open by default.
	DefaultMaxConnections = 1000
)

// Options configure a Gate.
type Options struct {
	// Engine executes the requests. Without an Engine, all requests are rejected until Gate.Open supplies one.
	Engine *Engine
	// Starting tells clients why requests are rejected until Gate.Open is called.
	// Starting is required if Engine is nil.
	Starting func() string

	// Auth verifies the token of every request. If Auth is nil, requests need no token.
	Auth *auth.Verifier
	// DefaultLevel is the consistency level of requests that name no level.
	// If DefaultLevel is zero, the Engine chooses.
	DefaultLevel coord.Level
	// MaxMembers limits the members of a Redis collection that a request writes as a whole (default: no limit).
	MaxMembers int
	// MaxValue is the size limit of a value in bytes (default coord.MaxValueBytes, which is also the maximum).
	MaxValue int
	// ReadTimeout and WriteTimeout bound the time that a request takes (default 10 s each).
	ReadTimeout  time.Duration
	WriteTimeout time.Duration

	// MaxInFlight limits how many operations are in flight at once (default 10,000).
	MaxInFlight int
	// MaxHeldBytes limits the memory for the values of operations in flight and of unsent responses (default 512 MiB).
	MaxHeldBytes int64
	// TenantLimits apply where a tenant's record sets no limit. A field of 0 means no limit.
	TenantLimits coord.TenantLimits
	// RecordsCount is set if the storage nodes keep the idempotency records, which then count in a quota like receipts.
	RecordsCount bool
	// MaxTenants is how many tenants have separate limits at once (default 10,000). Further tenants share one set.
	MaxTenants int

	// Tracing records requests as spans, and may be nil.
	Tracing Tracing
	// Observe receives each ended request, and each ended operation of a batch or stream. Observe runs on any
	// goroutine, delays the response, and must not keep the Call. Observe may be nil.
	Observe func(*Call)
	// Audit receives the entries of the audit log: each request that needs a role, unless it has only read the state
	// of the cluster. Audit may be nil, runs on any goroutine, and must not block. Only a request that shows data to
	// the holder of a role waits for its entry, and fails without it. See also Gate.CloseAudit.
	Audit func(*Admin) AuditWait
	// Writes receives the writes and refusals of the tenants with coord.Tenant.Audit, and may be nil.
	Writes *writelog.Log
	// Panicked receives the recovered panics that Observe does not get as the error of a request. It may be nil.
	Panicked func(error)
	// Rejections counts the rejected requests and connections (default: a new counter).
	Rejections *rejections.Counter
	// Collections tracks the largest Redis collections that requests write (default: a new collection.Census).
	Collections *collection.Census
	// Warn logs rejected connections and large collections, with pairs of names and values. Warn may be nil.
	Warn func(message string, pairs ...any)
}

// withDefaults returns the options with their defaults, and an error that lists all invalid options.
func (o Options) withDefaults() (Options, error) {
	o.MaxValue = cmp.Or(o.MaxValue, coord.MaxValueBytes)
	o.ReadTimeout = cmp.Or(o.ReadTimeout, DefaultTimeout)
	o.WriteTimeout = cmp.Or(o.WriteTimeout, DefaultTimeout)
	o.Rejections = cmp.Or(o.Rejections, new(rejections.Counter))
	o.Collections = cmp.Or(o.Collections, new(collection.Census))

	var faults []error
	// Gate.Open may supply the engine later, if Starting tells clients why their requests are rejected until then.
	if o.Engine == nil && o.Starting == nil {
		faults = append(faults, errors.New("no engine"))
	}
	if o.MaxValue < 0 || o.MaxValue > coord.MaxValueBytes {
		faults = append(faults, fmt.Errorf("largest value is %d bytes, want 1 to %d", o.MaxValue, coord.MaxValueBytes))
	}
	if min(o.ReadTimeout, o.WriteTimeout) < 0 {
		faults = append(faults, errors.New("a negative duration"))
	}
	lowestLimit := min(int64(o.MaxInFlight), o.MaxHeldBytes, int64(o.MaxTenants), o.TenantLimits.OperationsPerSecond,
		o.TenantLimits.BytesPerSecond, o.TenantLimits.Concurrency, o.TenantLimits.StoredBytes)
	if lowestLimit < 0 {
		faults = append(faults, errors.New("a negative limit"))
	}
	if err := errors.Join(faults...); err != nil {
		return o, fmt.Errorf("options for client requests: %w", err)
	}
	return o, nil
}

// Gate checks, admits and reports client requests. A Gate is safe for concurrent use.
type Gate struct {
	Traffic  *Traffic
	Checker  *Checker
	Listings *listing.Lister
	Scripts  *scriptstore.Store
	Leases   *lease.Service
	Sample   sample.Keys
	Turns    turns.Lines

	opts          Options
	currentEngine atomic.Pointer[Engine] // currentEngine is nil until Open is called.
	limiter       *limit.Limiter
	tenantLookups singleflight.Group
	audit         audit
	observers     tenantObservers
	blockingPool  sync.Pool // blockingPool holds *blockingOperation values for reuse.
}

// New returns a Gate, or an error that lists all invalid options.
func New(opts Options) (*Gate, error) {
	opts, err := opts.withDefaults()
	if err != nil {
		return nil, err
	}

	g := &Gate{opts: opts, Traffic: newTraffic(opts.Starting)}
	g.limiter = g.newLimiter()
	g.Checker = &Checker{opts: &g.opts, limiter: g.limiter, indexes: g.indexes}
	g.addParts()
	g.audit = audit{report: opts.Audit, needsTokens: g.NeedsTokens(), recent: map[auditKey]*recentEntry{}}
	g.blockingPool.New = func() any { return &blockingOperation{done: make(chan struct{}, 1)} }

	if opts.Engine != nil {
		g.Open(opts.Engine)
	}
	return g, nil
}

// newLimiter returns a limiter that learns the tenants' limits and sizes from the current engine.
func (g *Gate) newLimiter() *limit.Limiter {
	return limit.New(limit.Options{
		MaxInFlight: g.opts.MaxInFlight,
		MaxBytes:    g.opts.MaxHeldBytes,
		Tenant:      g.opts.TenantLimits,
		MaxTenants:  g.opts.MaxTenants,
		Of: func(id string) (coord.TenantLimits, bool) {
			t, known := g.engine().Tenants.KnownTenant(id)
			return t.Limits, known
		},
		Reload: func(ctx context.Context, id string) error {
			_, err := g.engine().Tenants.Cached(ctx, id, 0)
			return err
		},
		Stored: g.storedSizes, Indexes: g.indexes, Panicked: g.ReportPanic,
	})
}

// Open makes the Gate accept requests, which e executes. A later call replaces e, and resets all tenants' rate limits.
func (g *Gate) Open(e *Engine) {
	g.currentEngine.Store(e)
	if e.Records != nil {
		e.Records.Observe(g.tenantChanged)
	}
	g.limiter.Forget()
	g.Traffic.engine.Store(e)
}

// IsOpen reports whether the Gate has been given an Engine, which executes the requests (see Open).
func (g *Gate) IsOpen() bool { return g.currentEngine.Load() != nil }

func (g *Gate) engine() *Engine { return g.currentEngine.Load() }

// Now returns the time on the clock that decides whether keys have expired. Before Open, Now uses the system clock.
func (g *Gate) Now() time.Time {
	if !g.IsOpen() {
		return time.Now()
	}
	return g.engine().Now()
}

// Tokens returns the verifier of tokens, or nil if requests need no token.
func (g *Gate) Tokens() *auth.Verifier { return g.opts.Auth }

// Limiter returns the limiter that admits operations.
func (g *Gate) Limiter() *limit.Limiter { return g.limiter }

// Collections returns the record of the largest Redis collections that were written recently.
func (g *Gate) Collections() *collection.Census { return g.opts.Collections }

// Rejections returns the counter of rejections.
// A protocol adds only the rejections that happen before calling the Gate.
func (g *Gate) Rejections() *rejections.Counter { return g.opts.Rejections }

// MaxTimeout returns the longest time that a single request may take.
func (g *Gate) MaxTimeout() time.Duration { return max(g.opts.ReadTimeout, g.opts.WriteTimeout) }

// DefaultLevel returns the consistency level of requests that name none.
func (g *Gate) DefaultLevel() coord.Level { return cmp.Or(g.opts.DefaultLevel, coord.Quorum) }

// HasUniqueIndex reports whether a unique index covers a key.
func (g *Gate) HasUniqueIndex(tenant, key string) bool { return g.Checker.hasUniqueIndex(tenant, key) }
