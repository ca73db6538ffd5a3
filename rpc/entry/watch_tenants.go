package entry

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/pairdb/coordinator/coord"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry/check"
	"github.com/pairdb/coordinator/rpc/entry/listing"
)

// MaxResumeTokens limits the tokens in a request for a watch over many tenants.
const MaxResumeTokens = 100_000

// TenantEvent is a message of a watch over many tenants. It has one of Update, Deleted and Failure, or is the zero
// TenantEvent, a heartbeat. The fields mean what those of pb.WatchTenantsResponse do.
type TenantEvent struct {
	Tenant  string
	Update  *pb.WatchKeysResponse
	Reset   bool
	Deleted bool
	Failure *Failure
}

// WatchTenants is like Watch for each tenant that a pattern selects. Each tenant is charged and paused as for a watch
// of its own. The calls of send do not overlap.
//
// A client cannot make up for an omitted value by a read, because a new tenant may have the id by then. So a protocol
// asks for AllValues if it can.
func (g *Gate) WatchTenants(
	ctx context.Context, req *pb.WatchTenantsRequest, values WatchedValues, send func(TenantEvent) error,
) error {
	watch, err := g.Checker.watchTenants(ctx, req)
	if err != nil {
		return err
	}
	meterOf := func(tenant string) coord.Meter { return g.limiter.Watch(tenant) }

	return g.Traffic.Stream(ctx, func(streamCtx context.Context, sending func(bool)) error {
		streamCtx, end := context.WithCancelCause(streamCtx)
		defer end(nil)
		s := &tenantStream{gate: g, values: values.ifWanted(req.IncludeValues), send: send, sending: sending, end: end}
		return g.engine().WatchTenants(streamCtx, meterOf, watch, func(u coord.TenantUpdate) error {
			return s.forward(streamCtx, u)
		})
	})
}

// watchTenants validates a watch over many tenants, checks the caller's grants, and converts the request.
func (c *Checker) watchTenants(ctx context.Context, req *pb.WatchTenantsRequest) (coord.WatchTenantsRequest, error) {
	watch := coord.WatchTenantsRequest{
		Tenants: coord.TenantPattern(req.Tenants), Prefix: req.Prefix,
		Shard:  coord.Shard{Index: int(req.Shard), Count: int(req.Shards)},
		Tokens: map[string][]byte{},
	}
	watched := listing.Range{Tenant: coord.AllTenants, Prefix: req.Prefix}
	_, badPrefix := watched.Check()
	if err := cmp.Or(watch.Tenants.Check(), watch.Shard.Check(), badPrefix); err != nil {
		return watch, err
	}
	if err := c.permitAllTenants(ctx, req.Prefix); err != nil {
		return watch, err
	}

	if n := len(req.ResumeTokens); n > MaxResumeTokens {
		return watch, check.Invalid("resume_tokens has %d entries, want at most %d; send only those of one shard",
			n, MaxResumeTokens)
	}
	for tenant, text := range req.ResumeTokens {
		if !watch.Selects(tenant) {
			continue
		}
		token, ok := decodeWatchToken(text)
		if !ok || text == "" || check.Tenant(tenant) != nil {
			return watch, check.Invalid(
				"invalid resume_tokens[%.64q], want a tenant's id with a token from an earlier update", tenant)
		}
		watch.Tokens[tenant] = token
	}
	return watch, nil
}

// tenantStream passes the concurrent updates of many tenants to one client.
type tenantStream struct {
	gate   *Gate
	values WatchedValues
	end    context.CancelCauseFunc

	mu      sync.Mutex // mu is held during a call of send.
	send    func(TenantEvent) error
	sending func(bool)
}

// forward converts an update, and sends it. Only a failure of the connection ends the stream. Any other error concerns
// one tenant, such as a lack of memory for its values.
func (s *tenantStream) forward(ctx context.Context, u coord.TenantUpdate) error {
	event := TenantEvent{Tenant: u.Tenant, Reset: u.Reset, Deleted: u.Deleted}
	switch {
	case u.Err != nil:
		event.Failure = s.gate.failTenant(CallOf(ctx), u.Tenant, u.Err)
		return s.sendInOrder(ctx, event)
	case u.Deleted, u.Tenant == "":
		return s.sendInOrder(ctx, event)
	}
	return s.gate.sendWatchUpdate(ctx, u.Tenant, s.values, u.WatchUpdate, func(update *pb.WatchKeysResponse) error {
		event.Update = update
		return s.sendInOrder(ctx, event)
	})
}

func (s *tenantStream) sendInOrder(ctx context.Context, event TenantEvent) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if ctx.Err() != nil {
		return context.Cause(ctx) // After a lost message, a later token would let the client skip it.
	}

	s.sending(true)
	defer s.sending(false)
	err := s.send(event)
	if err != nil {
		s.end(err)
	}
	return err
}

// failTenant returns the Failure of one tenant in a stream that goes on, and reports it like a failed watch.
func (g *Gate) failTenant(stream *Call, tenant string, err error) *Failure {
	c := Call{Method: stream.Method, Source: stream.Source, Caller: stream.Caller, Tenant: tenant, Began: time.Now()}
	return g.Fail(&c, err)
}
