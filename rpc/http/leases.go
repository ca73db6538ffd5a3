package http

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"

	"github.com/danielgtaylor/huma/v2"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/entry/admission"
	"github.com/pairdb/coordinator/rpc/entry/check"
	"github.com/pairdb/coordinator/rpc/entry/lease"
	"github.com/pairdb/coordinator/rpc/entry/listing"
)

const leasePath = "/v1/tenants/{tenant}/leases/{name}"

// LeaseInput names a lease in the path of a request.
type LeaseInput struct {
	TenantInput
	Name string `path:"name" doc:"the rest of the path, percent-decoded"`
	// See checkQuery.
	QueryName string `query:"name" doc:"instead of the name in the path, which must then be empty. Many clients and proxies change ., .. and // in a path"`
}

func (in *LeaseInput) about() about { return about{tenant: in.Tenant, key: in.Name} }

// LeaseTerms are the fields that the bodies of an acquisition and a renewal have in common.
type LeaseTerms struct {
	Holder string `json:"holder,omitempty" doc:"up to 256 bytes, and different for each process; default: a random name; a renewal needs the lease's holder"`
	TTLms  int64  `json:"ttl_ms,omitempty" doc:"100 ms to 24 h; default 15 s"`
	Value  string `json:"value,omitempty" doc:"up to 1 KiB that readers of the lease see, such as an address; a renewal without a value keeps the value"`
}

func (t *LeaseTerms) request(in *LeaseInput) *lease.Request {
	return &lease.Request{Tenant: in.Tenant, Name: in.Name, Holder: t.Holder, TTLms: t.TTLms, Value: t.Value}
}

type acquireLeaseInput struct {
	LeaseInput
	WaitedMs   uint64       `header:"PairDB-Waited-Ms" doc:"how long the caller has waited before; this orders the waiters"`
	WaitsAgain bool         `header:"PairDB-Waits-Again" doc:"keep the place for 500 ms after wait_ms, for the same holder"`
	Body       *acquisition // Body is nil if the request has none.
}

type acquisition struct {
	LeaseTerms
	WaitMs int64 `json:"wait_ms,omitempty" doc:"up to 60000: wait this long for the lease before failing with LEASE_HELD"`
}

type renewLeaseInput struct {
	LeaseInput
	Body struct {
		LeaseTerms
		FencingToken string `json:"fencing_token"`
	}
}

type acquiredLease struct {
	Holder       string `json:"holder"`
	FencingToken string `json:"fencing_token" doc:"a 64-bit number that is greater than that of every earlier holder"`
	TTLms        int64  `json:"ttl_ms" doc:"how long the holder has the lease, from the time before it sent the request plus waited_ms"`
	WaitedMs     int64  `json:"waited_ms"`
}

type acquireLeaseOutput struct{ Body acquiredLease }

type releaseLeaseInput struct {
	LeaseInput
	FencingToken string `query:"fencing_token" required:"true"`
}

type getLeaseInput struct {
	LeaseInput
	Follow bool `query:"follow" doc:"send events: at once, when the holder, the token or the value changes, and at least every 15 s"`
}

type leaseState struct {
	Name         string `json:"name"`
	Held         bool   `json:"held" doc:"if false, the other fields but name are absent"`
	Holder       string `json:"holder,omitempty"`
	Value        string `json:"value,omitempty"`
	FencingToken string `json:"fencing_token,omitempty"`
	LeftMs       int64  `json:"left_ms,omitempty" doc:"how long the holder has the lease at most, unless it renews it"`
}

func stateOf(name string, l coord.LeaseState) leaseState {
	if l.Left <= 0 {
		return leaseState{Name: name}
	}
	return leaseState{name, true, l.Holder, l.Value, strconv.FormatInt(l.Token, 10), max(l.Left.Milliseconds(), 1)}
}

type listLeasesInput struct {
	TenantInput
	Prefix    string `query:"prefix"`
	Start     string `query:"start" doc:"the lowest name to list, in the order of bytes"`
	End       string `query:"end" doc:"only names below this one; empty: no limit"`
	Reverse   bool   `query:"reverse" doc:"list the same range from its end"`
	PageSize  int32  `query:"page_size" doc:"1 to 1000; default 100"`
	PageToken string `query:"page_token" doc:"next_page_token of the page before"`
}

type listLeasesOutput struct {
	Body struct {
		Leases        []leaseState `json:"leases"`
		NextPageToken string       `json:"next_page_token,omitempty" doc:"absent on the last page"`
		Ordered       bool         `json:"ordered" doc:"the names are in the order of bytes; false while the nodes build their index"`
	}
}

// leases adds the routes of leases. The method selects the operation, because a name may end in any suffix.
func (s *service) leases(api huma.API) {
	huma.Register(api, route("acquire-lease", http.MethodPost, leasePath, "Acquire a lease", 0),
		served(s, "AcquireLease", func(ctx context.Context, in *acquireLeaseInput, out *acquireLeaseOutput) error {
			body := cmp.Or(in.Body, &acquisition{})
			r := body.request(&in.LeaseInput)
			r.WaitMs = body.WaitMs
			r.WaitedMs = in.WaitedMs
			r.WaitsAgain = in.WaitsAgain
			return s.acquireLease(ctx, r, out)
		}))
	huma.Register(api, route("renew-lease", http.MethodPut, leasePath, "Renew a lease", 0),
		served(s, "AcquireLease", func(ctx context.Context, in *renewLeaseInput, out *acquireLeaseOutput) (err error) {
			r := in.Body.request(&in.LeaseInput)
			if r.Token, err = parseFencingToken(in.Body.FencingToken); err != nil {
				return err
			}
			return s.acquireLease(ctx, r, out)
		}))
	huma.Register(api, route("release-lease", http.MethodDelete, leasePath, "Release a lease", http.StatusNoContent),
		served(s, "ReleaseLease", s.releaseLease))
	huma.Register(api, route("list-leases", http.MethodGet,
		"/v1/tenants/{tenant}/leases", "List the leases that are held", 0),
		served(s, "ListLeases", s.listLeases))
	get := route("get-lease", http.MethodGet, leasePath, "Read or follow the holder of a lease", 0)
	get.Responses = responses[leaseState](api, "application/json", "text/event-stream")
	huma.Register(api, get, s.getLease)
}

func parseFencingToken(text string) (int64, error) {
	token, err := strconv.ParseInt(text, 10, 64)
	if err != nil || token <= 0 {
		return 0, check.Invalid("fencing_token is %.40q, want that of the lease", text)
	}
	return token, nil
}

// acquireLease acquires a lease, or renews it if r has a token.
func (s *service) acquireLease(ctx context.Context, r *lease.Request, out *acquireLeaseOutput) error {
	if conn := admission.From(ctx); r.WaitMs > 0 { // Waiters must leave connections for the holder's renewals.
		r.NoRoom = conn.BeginStream()
		if r.NoRoom == nil {
			defer conn.EndStream()
		}
	}
	held, err := s.gate.Leases.Acquire(ctx, r)
	out.Body = acquiredLease{
		held.Holder, strconv.FormatInt(held.Token, 10), held.TTL.Milliseconds(), held.Waited.Milliseconds(),
	}
	return err
}

func (s *service) releaseLease(ctx context.Context, in *releaseLeaseInput, _ *struct{}) error {
	token, err := parseFencingToken(in.FencingToken)
	if err != nil {
		return err
	}
	return s.gate.Leases.Release(ctx, &lease.Request{Tenant: in.Tenant, Name: in.Name, Token: token})
}

func (s *service) listLeases(ctx context.Context, in *listLeasesInput, out *listLeasesOutput) error {
	page, next, err := s.gate.Listings.Page(ctx, listing.Range{
		Tenant: in.Tenant, Prefix: in.Prefix, Start: in.Start, End: in.End,
		Reverse: in.Reverse, Token: in.PageToken,
		Leases: true,
	}, in.PageSize)
	out.Body.Leases = make([]leaseState, len(page.Leases))
	out.Body.NextPageToken = next
	out.Body.Ordered = page.Ordered
	for i, l := range page.Leases {
		out.Body.Leases[i] = stateOf(l.Name, l.LeaseState)
	}
	return err
}

func (s *service) getLease(ctx context.Context, in *getLeaseInput) (*huma.StreamResponse, error) {
	if in.Follow {
		return s.followLease(in), nil
	}
	var l coord.LeaseState
	err := s.serve(ctx, in, "GetLease", func(ctx context.Context) error {
		seen, err := s.gate.Leases.Read(ctx, in.Tenant, in.Name)
		l = seen.LeaseState
		return err
	})
	return &huma.StreamResponse{Body: func(ctx huma.Context) {
		ctx.SetHeader("Content-Type", "application/json")
		_ = json.NewEncoder(ctx.BodyWriter()).Encode(stateOf(in.Name, l)) // Encode fails only if the client is gone.
	}}, err
}

// followLease sends events with the fencing token as the id, by which service.events recognizes a reconnecting browser.
func (s *service) followLease(in *getLeaseInput) *huma.StreamResponse {
	return s.events(in, "WatchLease", func(ctx context.Context, send func([]byte) error) error {
		return s.gate.Leases.Follow(ctx, in.Tenant, in.Name, func(l coord.LeaseState) error {
			data, err := json.Marshal(stateOf(in.Name, l))
			if err != nil {
				return err
			}
			return send(fmt.Appendf(nil, "id: %d\ndata: %s\n\n", l.Token, data))
		})
	})
}
