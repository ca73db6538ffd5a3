package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc"

	"github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// ErrLeaseLost is the cause of the end of Lease.Context if the lease could not be
// renewed in time.
var ErrLeaseLost = errors.New("lease lost")

// LeaseRequest is a request for a lease. A zero field takes the default in brackets.
type LeaseRequest struct {
	Name string
	// TTL is how long others have to wait if the holder dies [15 s]. It is rounded
	// to milliseconds.
	TTL time.Duration
	// Margin is how long before its end a lease that cannot be renewed counts as lost
	// [0], so that the holder has time to stop. It must be less than TTL.
	Margin time.Duration
	// Holder identifies the holder [a random name]. Two clients that use the same
	// name have the lease together.
	Holder string
	// Wait makes the request wait while another holder has the lease.
	Wait   bool
	Tenant string // [Options.Tenant]
}

// Lease is a lease that this process holds. It is renewed in the background until it is
// released or lost, or the context of the request ends.
type Lease struct {
	client *Client
	call   leaseCall
	token  int64
	held   int64 // the token to release, which keep may change until it has ended
	margin time.Duration
	tenant string
	name   string
	ctx    context.Context
	cancel context.CancelCauseFunc
	ended  chan struct{}
}

// Lease acquires a lease. It fails with ErrLeaseHeld if another holder has it. Release
// must be called when the lease is no longer needed.
func (c *Client) Lease(ctx context.Context, req LeaseRequest) (*Lease, error) {
	cn := &Lease{
		client: c, tenant: either(req.Tenant, c.opts.Tenant), name: req.Name, ended: make(chan struct{}), margin: req.Margin,
		call: leaseCall{holder: either(req.Holder, newIdempotencyKey()), ttl: cmp.Or(req.TTL, 15*time.Second)},
	}
	if cn.margin >= cn.call.ttl {
		return nil, invalid(true, fmt.Sprintf("Margin is %v, want less than TTL, %v", cn.margin, cn.call.ttl))
	}
	for {
		acquired, err := cn.send(ctx, cn.call)
		if err == nil {
			cn.token, cn.held = acquired.token, acquired.token
			cn.ctx, cn.cancel = context.WithCancelCause(ctx)
			go cn.keep(acquired.sent)
			return cn, nil
		}
		if !req.Wait || !errors.Is(err, ErrLeaseHeld) {
			return nil, err
		}
		// The holder may release the lease early.
		if err := sleep(ctx, jitter(min(err.RetryDelay, maxBackoff))); err != nil {
			return nil, timedOut(true, false, err)
		}
	}
}

// Token returns the fencing token. Send it along with everything that the lease protects,
// and let the receiver reject tokens that are lower than the highest it has seen.
// Otherwise a holder that was paused can continue after it has lost the lease.
func (cn *Lease) Token() int64 { return cn.token }

// Context returns a context that ends when the lease does. If the lease was lost,
// context.Cause returns ErrLeaseLost.
func (cn *Lease) Context() context.Context { return cn.ctx }

// Release ends the lease, so that others need not wait for its end. It fails with
// ErrLeaseHeld if the lease was lost and another holder has it.
func (cn *Lease) Release() error {
	cn.cancel(context.Canceled)
	<-cn.ended
	ctx, cancel := context.WithTimeout(context.Background(), cn.call.ttl)
	defer cancel()
	request := cn.call
	request.release, request.token = true, cn.held
	_, err := cn.send(ctx, request)
	return asError(err)
}

// keep renews the lease three times as often as necessary. Began is taken before the lease is
// requested, so that the lease expires on the holder before it does on the coordinator.
func (cn *Lease) keep(began time.Time) {
	defer close(cn.ended)
	usable := cn.call.ttl - cn.margin
	end := time.AfterFunc(time.Until(began.Add(usable)), func() { cn.cancel(ErrLeaseLost) })
	defer end.Stop()
	next := time.NewTimer(time.Until(began.Add(usable / 3)))
	defer next.Stop()
	for {
		select {
		case <-next.C:
		case <-cn.ctx.Done():
			return
		case <-cn.client.ctx.Done(): // the client was closed
			cn.cancel(ErrLeaseLost)
			return
		}
		// A renewal that was cancelled could still acquire the lease after its release.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(cn.ctx), usable/3)
		renewed, err := cn.send(ctx, cn.call)
		cancel()
		switch {
		case err == nil && renewed.token == cn.token:
			end.Reset(time.Until(renewed.sent.Add(usable)))
			next.Reset(time.Until(renewed.sent.Add(usable / 3)))
		case err == nil: // the lease had ended, and this is a new one
			cn.held = renewed.token
			cn.cancel(ErrLeaseLost)
			return
		case errors.Is(err, ErrLeaseHeld):
			cn.cancel(ErrLeaseLost)
			return
		default:
			next.Reset(usable / 20)
		}
	}
}

// send sends a request for the lease, with retries.
func (cn *Lease) send(ctx context.Context, request leaseCall) (leaseCall, *Error) {
	call := cn.client.take(coordinatorpb.PipelineOperation_KIND_UNSPECIFIED, cn.tenant, cn.name, "")
	call.unary = &request
	err := cn.client.do(ctx, call)
	cn.client.release(call)
	return request, err
}

// leaseCall is a request to acquire, renew or release a lease.
type leaseCall struct {
	release bool
	holder  string
	ttl     time.Duration
	token   int64     // to release, or that was acquired
	sent    time.Time // the time before the last attempt
}

func (r *leaseCall) send(ctx context.Context, stub coordinatorpb.CoordinatorServiceClient, c *call, options []grpc.CallOption) error {
	if r.release {
		_, err := stub.ReleaseLease(ctx, &coordinatorpb.ReleaseLeaseRequest{TenantId: c.tenant, Name: c.key, FencingToken: r.token}, options...)
		return err
	}
	r.sent = time.Now()
	a, err := stub.AcquireLease(ctx, &coordinatorpb.AcquireLeaseRequest{
		TenantId: c.tenant, Name: c.key, Holder: r.holder, TtlMs: r.ttl.Milliseconds(),
	}, options...)
	if err == nil {
		r.token = a.FencingToken
	}
	return err
}
