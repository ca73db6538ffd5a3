package client

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/internal/stream"
)

// Level is the consistency level: how many replicas must respond.
type Level string

const (
	One    Level = "one"
	Quorum Level = "quorum"
	All    Level = "all"
)

// Client writes and reads keys through a coordinator. A Client is safe for concurrent use.
type Client struct {
	opts   Options
	next   atomic.Uint32
	budget budget
	calls  sync.Pool
	queues queues

	acquisitions *acquisitions
	watches      atomic.Int64 // watches counts the streams of Watch and FollowLease.

	monitor  monitor
	affinity affinity
	router   router
	clock    clusterClock
	tokens   *renewer
	advisor  advisor

	ctx        context.Context // ctx ends when the client is closed.
	cancel     context.CancelFunc
	background sync.WaitGroup
	names      []*name
	firstUse   sync.Once
	used       chan struct{} // used is closed when the first operation needs a connection.

	mu     sync.Mutex // mu serializes the replacement of conns and caches.
	conns  atomic.Pointer[[]*conn]
	caches atomic.Pointer[[]*Cache]
}

// New returns a client that uses existing connections. The caller closes the connections after the client.
// Each watch takes one of a connection's streams, so a program with hundreds of watches should use Dial.
func New(conns []*grpc.ClientConn, opts Options) (*Client, error) {
	opts, err := opts.complete()
	if err != nil {
		return nil, err
	}
	if len(conns) == 0 {
		return nil, errors.New("new client: no connection")
	}
	c := newClient(opts)
	for _, cc := range conns {
		c.replace(nil, []*conn{newConn(c, cc, func() {})})
	}
	return c, nil
}

func newClient(opts Options) *Client {
	c := &Client{opts: opts, calls: sync.Pool{New: newCall}, queues: queues{byKey: map[probe]*queue{}}}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	c.advisor.notify = opts.OnAdvice
	c.used = make(chan struct{})
	c.acquisitions = newAcquisitions()
	c.conns.Store(new([]*conn))
	c.caches.Store(new([]*Cache))
	c.budget.credit.Store(maxCredit)
	c.monitor.conns = &c.conns
	c.monitor.suspects = make(chan probe, 1)
	c.background.Go(func() { c.monitor.run(c.ctx) })
	c.router.conns = &c.conns
	c.router.enabled = &c.monitor.enabled
	c.router.changed = make(stream.Signal, 1)
	c.background.Go(func() { c.router.run(c.ctx) })
	return c
}

// replace removes the old connections from the client's list, and puts the added ones in their place, or last.
func (c *Client) replace(old, added []*conn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	isOld := func(cn *conn) bool { return slices.Contains(old, cn) }
	conns := *c.conns.Load()
	at := slices.IndexFunc(conns, isOld)
	if at < 0 {
		at = len(conns)
	}
	conns = slices.DeleteFunc(slices.Concat(conns[:at], added, conns[at:]), isOld)
	c.conns.Store(&conns)
	c.monitor.connsChanged(conns)
}

// Close closes the client. Operations in flight fail with ErrClosed.
func (c *Client) Close() error {
	c.acquisitions.close()
	c.cancel()
	c.background.Wait()
	var errs []error
	for _, cn := range *c.conns.Swap(new([]*conn)) {
		errs = append(errs, cn.close())
	}
	return errors.Join(errs...)
}

// Put writes a value. An empty value differs from an absent key. The caller must not change value until Put returns.
func (c *Client) Put(ctx context.Context, key string, value []byte) error {
	call := c.take(coordinatorpb.PipelineOperation_KIND_WRITE, c.opts.Tenant, key, c.opts.Level)
	call.value = value
	defer c.release(call)
	return asError(c.do(ctx, call))
}

// Get returns the value of a key, or ErrKeyNotFound if the key is absent.
// A Redis collection (hash, set, zset or list) is returned as JSON; Read also returns the type.
func (c *Client) Get(ctx context.Context, key string) ([]byte, error) {
	call := c.take(coordinatorpb.PipelineOperation_KIND_READ, c.opts.Tenant, key, c.opts.Level)
	defer c.release(call)
	err := c.do(ctx, call)
	return call.found.Value, asError(err)
}

// Delete deletes a key. Deleting an absent key succeeds.
func (c *Client) Delete(ctx context.Context, key string) error {
	call := c.take(coordinatorpb.PipelineOperation_KIND_DELETE, c.opts.Tenant, key, c.opts.Level)
	defer c.release(call)
	return asError(c.do(ctx, call))
}

// WriteRequest is a request to write a value or, if Delete is set, to delete the key.
type WriteRequest struct {
	Key    string
	Value  []byte // Value must not be changed before Write returns.
	Delete bool

	// TTL is how long the value exists, rounded up to seconds. If TTL is left out or Forever, the value never expires.
	TTL Optional[time.Duration]
	// KeepTTL gives the new value the expiry time of the old value.
	KeepTTL bool
	// ExpiresAt is when the value expires, with millisecond precision, instead of TTL. TTL
	// is at most 10 years, and ExpiresAt is not limited before the year 2262.
	ExpiresAt time.Time
	// At most one of these conditions may be set. If the condition is not met, the
	// write fails with ErrConditionNotMet, and Error.Current is the current value.
	IfAbsent  bool
	IfPresent bool
	// IfVersion requires a version that a read or write has returned. The empty version, which a read of an absent key
	// returns, causes ErrInvalidRequest, unless IfAbsent or IfPresent is set.
	IfVersion Optional[string]
	// Update, if set, computes the new value from the current value, as in Client.Update.
	// Value, Delete and the conditions must not be set together with Update.
	Update func(old []byte) (new []byte, err error)

	Tenant string // Tenant defaults to Options.Tenant.
	Level  Level  // Level defaults to Options.Level.
	// IdempotencyKey ensures that the write takes effect at most once, even if sent several times.
	// IdempotencyKey belongs to Key: with another Key, the same IdempotencyKey names another request.
	// Options.IdempotentWrites fills in an empty IdempotencyKey. A repeated Update fails with
	// ErrIdempotencyKeyConflict if the value has changed since the first Update.
	IdempotencyKey string

	// Raw is for tools that copy keys in their stored form (see ReadRequest.Raw). With Raw, Type may declare that Value
	// is a Redis hash, set, zset or list.
	Raw  bool
	Type string
}

// WriteResult is the response to a write or delete that succeeded.
type WriteResult struct {
	Clock     []ClockEntry
	Replicas  int   // Replicas is how many acknowledgements the consistency level required.
	Level     Level // Level is the requested consistency level, or the coordinator's default.
	Duplicate bool  // Duplicate is set if an earlier request with the same idempotency key produced this result.
	Version   string
}

// ClockEntry counts the writes of a key through one coordinator.
type ClockEntry struct {
	Coordinator string
	Counter     int64
}

// Write is like Put, Delete, Create, PutIf, DeleteIf and Update, with all options and the full response.
func (c *Client) Write(ctx context.Context, req WriteRequest) (WriteResult, error) {
	condition, invalid := req.condition()
	if invalid != nil {
		return WriteResult{}, invalid
	}
	ttl, refusal := lifetimeOf(req.TTL)
	if refusal != nil {
		return WriteResult{}, refusal
	}
	if req.Update != nil {
		return c.update(ctx, req)
	}
	kind := coordinatorpb.PipelineOperation_KIND_WRITE
	if req.Delete {
		kind = coordinatorpb.PipelineOperation_KIND_DELETE
	}
	call := c.take(kind, cmp.Or(req.Tenant, c.opts.Tenant), req.Key, cmp.Or(req.Level, c.opts.Level))
	if req.Level == "" && call.level == One && (condition != nil || req.KeepTTL || !req.ExpiresAt.IsZero()) {
		call.level = Quorum // A write that depends on the current value has no lower level.
	}
	if !req.Delete {
		call.value = req.Value
	}
	call.idempotencyKey = req.IdempotencyKey
	call.full = true
	call.ttl = ttl
	call.keepTTL = req.KeepTTL
	call.condition = condition
	call.raw = req.Raw
	call.valueType = req.Type
	if !req.ExpiresAt.IsZero() {
		call.expiresAt = req.ExpiresAt.UnixMilli()
	}
	defer c.release(call)
	err := c.do(ctx, call)
	return call.written, asError(err)
}

// ReadRequest is a request for the value of a key.
type ReadRequest struct {
	Key    string
	Tenant string // Tenant defaults to Options.Tenant.
	Level  Level  // Level defaults to Options.Level.
	// Raw is for tools that copy keys. With Raw, Key may include the prefix that selects a Redis database (see package
	// keyname), and a hash, set, zset or list is returned in the stored encoding (see package collection), not as JSON.
	Raw bool
}

// ReadResult is the response to a successful read.
type ReadResult struct {
	Value []byte
	// Type is empty for a string. Otherwise Type is hash, set, zset or list, and Value holds the members as JSON.
	Type      string
	Clock     []ClockEntry
	UpdatedAt time.Time // UpdatedAt has millisecond precision.
	Version   string
	ExpiresAt time.Time // ExpiresAt has millisecond precision, and is zero if the value never expires.
}

// Read is like Get, with all options and the full response.
func (c *Client) Read(ctx context.Context, req ReadRequest) (ReadResult, error) {
	call := c.take(coordinatorpb.PipelineOperation_KIND_READ, cmp.Or(req.Tenant, c.opts.Tenant),
		req.Key, cmp.Or(req.Level, c.opts.Level))
	call.full = true
	call.raw = req.Raw
	defer c.release(call)
	err := c.do(ctx, call)
	return call.found, asError(err)
}

// asError returns nil, and not an interface with a nil pointer, if e is nil.
func asError(e *Error) error {
	if e == nil {
		return nil
	}
	return e
}

// do executes an operation, with retries.
func (c *Client) do(ctx context.Context, call *call) *Error {
	if err := call.check(); err != nil {
		return err
	}
	call.traceparent = traceparent(ctx)
	call.began = time.Now()
	call.due = call.began.Add(c.opts.Timeout + call.wait)
	if deadline, ok := ctx.Deadline(); ok && deadline.Before(call.due) {
		call.due = deadline
	}
	commit, transaction := call.unary.(transactional)
	if call.mutates() && (call.unary == nil || transaction) && c.opts.addsKey(ctx, call) {
		call.idempotencyKey = newIdempotencyKey()
		call.stampMs = c.stamp(ctx, call)
		if transaction && call.stampMs == 0 {
			call.idempotencyKey += commit.receiptTag()
		}
	}
	var caches []*Cache
	if call.mutates() && call.unary == nil {
		caches = *c.caches.Load()
		call.full = call.full || len(caches) > 0 // The client's Caches need the version that the write returns.
	}
	var doubt *Error // doubt is the error of the first attempt whose outcome is unknown.
	first := c.firstChoice(call)
	for attempt := 1; ; attempt++ {
		token, err := c.tokens.await(ctx, call)
		if err == nil {
			err = c.attempt(ctx, call, first, attempt-1)
		}
		if err == nil {
			c.budget.earn()
			for _, cache := range caches {
				if cache.opts.Tenant == call.tenant {
					cache.wrote(call.key, call.written.Version)
				}
			}
			return nil
		}
		if err == errNotFound && attempt == 1 {
			c.budget.earn()
			return err
		}
		if call.asksTime && (call.advice.timed || !err.temporary()) {
			return err // A refused token is left to the write, so that the token function is called only once more.
		}
		renewable := c.noteRefusal(call, token, err)
		if renewable && call.waitedForLease() {
			// If this was the call's last attempt, the error must be temporary, or the wait would end.
			err = lost(true, err.Outcome == InDoubt, "the token has ended during the wait")
		}
		if doubt == nil && leftToBulkJob(ctx, err) {
			return call.failure(err, nil, attempt)
		}
		retries := (renewable || err.temporary()) && c.mayRetry(call, err, attempt)
		if !retries || !waitToRetry(ctx, retryDelay(err, attempt, call.due), call.due) {
			return call.failure(err, doubt, attempt)
		}
		if doubt == nil && err.Outcome == InDoubt {
			doubt = err
		}
		call.began = time.Now()
	}
}

// firstChoice returns the index of the connection that the first attempt of a call prefers.
func (c *Client) firstChoice(call *call) uint32 {
	roundRobin := c.next.Add(1)
	if call.home != 0 {
		return call.home
	}
	return c.router.choose(call, roundRobin)
}

// attempt tries an operation once. Without contention, it prefers the connection at index first. Each retry prefers
// the next connection.
func (c *Client) attempt(ctx context.Context, call *call, first uint32, retries int) *Error {
	cn, err := c.pick(ctx, call, first+uint32(retries))
	if err != nil {
		return err
	}
	var keys []string
	if c.monitor.enabled.Load() {
		keys = call.contendedKeys()
		cn = cmp.Or(firstWorking(c.affinity.route(call.tenant, keys, c.conns.Load()), retries), cn)
	}
	call.advice = advice{}
	if call.needsRPC || len(call.value) > inlineBytes || (call.unary != nil && call.short == nil) {
		err = cn.invoke(ctx, call)
	} else if err = cn.do(ctx, call); err == errNeedsRPC {
		// An omitted value counts in the tenant's byte rate, so another try on the stream could get each RPC rejected.
		call.needsRPC = true
		err = cn.invoke(ctx, call)
	}
	if err != nil && err.kind == ErrClosed && c.ctx.Err() == nil {
		// Only this connection was closed. A wait for a lease must go on at another.
		err = lost(call.mutates(), !err.unsent, "the name no longer has this coordinator's address")
	}
	cn.avoidance.observe(call.probe(), err)
	c.affinity.remember(call.tenant, keys, call.advice.follow)
	c.router.observe(call, err)
	if c.opts.IdempotentWrites != false && c.clock.observe(call, err) {
		c.askTime(call)
	}
	return err
}

// pick chooses the connection for an operation or RPC, searching from index first. The order of preference is:
// a working connection, a connection to a coordinator that is silent or has no quorum, a connection that is down.
func (c *Client) pick(ctx context.Context, call *call, first uint32) (*conn, *Error) {
	c.firstUse.Do(func() { close(c.used) })
	conns := *c.conns.Load()
	if len(conns) == 0 {
		var err *Error
		if conns, err = c.firstConns(ctx, call); err != nil {
			return nil, err
		}
	}
	n := uint32(len(conns))
	var avoided *conn
	for i := range n {
		switch cn := conns[(first+i)%n]; {
		case cn.downFor(call):
		case !cn.avoidance.avoided():
			return cn, nil
		case avoided == nil:
			avoided = cn
		}
	}
	if avoided != nil {
		return avoided, nil
	}
	for _, n := range c.names {
		n.stale.Notify()
		n.redial.Need()
	}
	return conns[first%n], nil
}
