package entry

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"golang.org/x/sync/singleflight"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/auth"
	"github.com/pairdb/coordinator/rpc/entry/rejections"
	"github.com/pairdb/coordinator/rpc/limit"
)

const (
	// DefaultTimeout is the default of Options.ReadTimeout and Options.WriteTimeout.
	DefaultTimeout = 10 * time.Second
	// DefaultMaxConnections is how many connections the server of each protocol keeps open by default.
	DefaultMaxConnections = 1000
)

// Options configure a Gate. A zero field takes the default in brackets.
type Options struct {
	// Engine executes the requests. If it is nil, all requests are rejected until Open.
	Engine *Engine
	// Starting returns why requests are rejected before Open, in words for clients.
	// It is required without Engine.
	Starting func() string

	// Auth verifies the token that every request needs. If it is nil, no request
	// needs one.
	Auth *auth.Verifier
	// DefaultLevel is the consistency level of requests that do not name one
	// [the engine's default].
	DefaultLevel coord.Level
	// MaxMembers limits a collection that a request writes as a whole [no limit].
	MaxMembers int
	// MaxValue is the size limit of a value in bytes [coord.MaxValueBytes, which
	// is also the maximum].
	MaxValue int
	// ReadTimeout and WriteTimeout bound the time that a request takes [10 s each].
	ReadTimeout  time.Duration
	WriteTimeout time.Duration

	// MaxInFlight limits how many operations are in flight at once [10,000].
	MaxInFlight int
	// MaxHeldBytes limits the bytes of the values that are held for operations
	// in flight and for responses that are not sent yet [512 MiB].
	MaxHeldBytes int64
	// TenantLimits apply to each tenant that has no limits of its own. A field
	// of 0 means no limit.
	TenantLimits coord.TenantLimits
	// MaxTenants is how many tenants have separate limits at once [10,000].
	// Those beyond it share one set of limits.
	MaxTenants int

	// Tracing records requests as spans. Nil records none.
	Tracing Tracing
	// Observe is called when a request has ended. An operation of a batch or of
	// a stream counts as a request of its own. Observe is called from any
	// goroutine, delays the response, and must not keep the Call. May be nil.
	Observe func(*Call)
	// Audit is called when an administrator's request has changed something or
	// failed to, and when one was forbidden. The conditions of Observe apply.
	// May be nil.
	Audit func(*Admin)
	// Rejections counts what is rejected [a new counter].
	Rejections *rejections.Counter
	// Warn logs rejected connections, with pairs of names and values. May be nil.
	Warn func(message string, pairs ...any)
}

func (o Options) withDefaults() (Options, error) {
	o.MaxValue = cmp.Or(o.MaxValue, coord.MaxValueBytes)
	o.ReadTimeout, o.WriteTimeout = cmp.Or(o.ReadTimeout, DefaultTimeout), cmp.Or(o.WriteTimeout, DefaultTimeout)
	if o.Rejections == nil {
		o.Rejections = new(rejections.Counter)
	}
	var faults []error
	if o.Engine == nil && o.Starting == nil {
		faults = append(faults, errors.New("no engine"))
	}
	if o.MaxValue < 0 || o.MaxValue > coord.MaxValueBytes {
		faults = append(faults, fmt.Errorf("largest value is %d bytes, want 1 to %d", o.MaxValue, coord.MaxValueBytes))
	}
	if min(o.ReadTimeout, o.WriteTimeout) < 0 {
		faults = append(faults, errors.New("a negative duration"))
	}
	if min(int64(o.MaxInFlight), o.MaxHeldBytes, int64(o.MaxTenants), o.TenantLimits.OperationsPerSecond,
		o.TenantLimits.BytesPerSecond, o.TenantLimits.Concurrency, o.TenantLimits.StoredBytes) < 0 {
		faults = append(faults, errors.New("a negative limit"))
	}
	if err := errors.Join(faults...); err != nil {
		return o, fmt.Errorf("options for client requests: %w", err)
	}
	return o, nil
}

// Gate checks, admits and reports client requests. A Gate is safe for concurrent use.
type Gate struct {
	Traffic *Traffic
	Checker *Checker

	opts          Options
	opened        atomic.Pointer[Engine]
	limiter       *limit.Limiter
	tenantLookups singleflight.Group
	audit         audit
}

// New returns a Gate.
func New(opts Options) (*Gate, error) {
	opts, err := opts.withDefaults()
	if err != nil {
		return nil, err
	}
	g := &Gate{opts: opts, Traffic: newTraffic(opts.Starting)}
	g.limiter = limit.New(limit.Options{
		MaxInFlight: opts.MaxInFlight, MaxBytes: opts.MaxHeldBytes, Tenant: opts.TenantLimits, MaxTenants: opts.MaxTenants,
		Of: func(id string) (coord.TenantLimits, bool) {
			t, known := g.engine().Tenants.KnownTenant(id)
			return t.Limits, known
		},
		Reload: func(ctx context.Context, id string) error {
			_, err := g.engine().Tenants.Cached(ctx, id, 0)
			return err
		},
		Stored: g.storedSizes,
	})
	g.Checker = &Checker{opts: &g.opts, limiter: g.limiter}
	g.audit.open(opts.Audit)
	if opts.Engine != nil {
		g.Open(opts.Engine)
	}
	return g, nil
}

// Open lets requests pass to an engine. Another call replaces it, and forgets the limits of its tenants.
func (g *Gate) Open(e *Engine) {
	g.opened.Store(e)
	g.limiter.Forget()
	g.Traffic.opened.Store(true)
}

// IsOpen reports whether there is an engine.
func (g *Gate) IsOpen() bool { return g.opened.Load() != nil }

func (g *Gate) engine() *Engine { return g.opened.Load() }

// Now returns the time by which keys expire, or that of the process while there is no engine.
func (g *Gate) Now() time.Time {
	if !g.IsOpen() {
		return time.Now()
	}
	return g.engine().Now()
}

// Limiter returns the limiter that admits operations.
func (g *Gate) Limiter() *limit.Limiter { return g.limiter }

// Rejections returns the counts of rejections. The gate adds those of Serve and of Operations.
// A protocol adds what it rejects before that.
func (g *Gate) Rejections() *rejections.Counter { return g.opts.Rejections }

// MaxTimeout returns the longest time that a single request may take.
func (g *Gate) MaxTimeout() time.Duration { return max(g.opts.ReadTimeout, g.opts.WriteTimeout) }
