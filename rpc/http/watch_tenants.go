package http

import (
	"bytes"
	"context"
	"net/http"

	"github.com/danielgtaylor/huma/v2"

	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/check"
)

type watchTenantsInput struct {
	Request
	RawBody []byte `contentType:"application/json"`
}

type watchTenantsRequest struct {
	Tenants       string            `json:"tenants" doc:"a tenant's id, a pattern such as shop-*, or *"`
	Prefix        string            `json:"prefix,omitempty"`
	IncludeValues bool              `json:"include_values,omitempty"`
	ResumeTokens  map[string]string `json:"resume_tokens,omitempty" doc:"by tenant id; a tenant without one begins with all existing keys"`
	Shard         int32             `json:"shard,omitempty" doc:"from 0 to shards - 1"`
	Shards        int32             `json:"shards,omitempty" doc:"into how many sets the tenants are divided; default 1"`
}

// watchTenantsResponse is the data of a server-sent event. It has one of Update, TenantDeleted and Error.
type watchTenantsResponse struct {
	Tenant        string        `json:"tenant_id"`
	Update        *tenantUpdate `json:"update,omitempty"`
	Reset         bool          `json:"reset,omitempty" doc:"A resync begins with this update, which has no changes."`
	TenantDeleted bool          `json:"tenant_deleted,omitempty" doc:"Forget the tenant's keys and its token. Later updates belong to a new tenant."`
	Error         *failure      `json:"error,omitempty" doc:"The tenant's changes are held up. An update follows when that is over."`
}

type tenantUpdate struct {
	Changes     []keyChange `json:"changes"`
	Resync      bool        `json:"resync" doc:"All existing keys are being sent. When the first update without it arrives, keys that were not among them no longer exist."`
	ResumeToken string      `json:"resume_token" doc:"continues this tenant after this update; that of a resync begins the resync again"`
}

func (s *service) watchesOfTenants(api huma.API) {
	watch := route("watch-tenants", http.MethodPost, "/v1/watch", "Watch keys in many tenants", 0)
	watch.Description = "Carries a watch for each present and future tenant that the pattern selects, and needs a " +
		"grant for all tenants. An event without data comes first, and then every 10 s. With include_values, " +
		"an event has even the largest value."
	watch.Responses = responses[watchTenantsResponse](api, "text/event-stream")
	registerRaw[watchTenantsRequest](api, watch, s.watchTenants)
}

func (s *service) watchTenants(_ context.Context, in *watchTenantsInput) (*huma.StreamResponse, error) {
	in.RequestID = entry.RequestID(in.RequestID) // The errors of all tenants share one id.
	return s.events(in, entry.WatchTenants.Name, func(ctx context.Context, send func([]byte) error) error {
		req, err := in.decode()
		if err != nil {
			return err
		}
		return s.gate.WatchTenants(ctx, req, entry.AllValues, func(e entry.TenantEvent) error {
			event, err := encodeTenantEvent(e, in.RequestID)
			if err != nil {
				return err
			}
			return send(event)
		})
	}), nil
}

func (in *watchTenantsInput) decode() (*pb.WatchTenantsRequest, error) {
	// Count the tokens before decoding, because short ones take far more memory once decoded.
	if bytes.Count(in.RawBody, []byte(",")) > 2*entry.MaxResumeTokens {
		return nil, check.Invalid("resume_tokens has more than %d entries; send only those of one shard",
			entry.MaxResumeTokens)
	}
	var body watchTenantsRequest
	if err := decodeStrictly(in.RawBody, &body); err != nil {
		return nil, err
	}
	return &pb.WatchTenantsRequest{
		Tenants: body.Tenants, Prefix: body.Prefix, IncludeValues: body.IncludeValues,
		ResumeTokens: body.ResumeTokens, Shard: body.Shard, Shards: body.Shards,
	}, nil
}

func encodeTenantEvent(e entry.TenantEvent, requestID string) ([]byte, error) {
	if e.Tenant == "" {
		return []byte(emptyEvent), nil
	}
	response := watchTenantsResponse{Tenant: e.Tenant, Reset: e.Reset, TenantDeleted: e.Deleted}
	if u := e.Update; u != nil {
		response.Update = &tenantUpdate{Changes: keyChanges(u), Resync: u.Resync, ResumeToken: u.ResumeToken}
	}
	if e.Failure != nil {
		response.Error = rejection(e.Failure, requestID)
	}
	return appendData(nil, response)
}
