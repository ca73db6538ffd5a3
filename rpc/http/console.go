package http

import (
	"context"
	"net/http"

	"github.com/danielgtaylor/huma/v2"
	"github.com/danielgtaylor/huma/v2/adapters/humago"

	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

type freezeInput struct {
	TenantInput
	Frozen bool `query:"frozen" required:"true"`
}

func (s *service) freeze(ctx context.Context, in *freezeInput, _ *struct{}) error {
	_, err := s.admin.SetTenant(ctx, &pb.SetTenantRequest{TenantId: in.Tenant, Frozen: &in.Frozen})
	return err
}

// withConsoleRoutes adds what only the console may call, and what is therefore not a part of the stable API.
func (s *service) withConsoleRoutes(public http.Handler, config huma.Config) http.Handler {
	own := http.NewServeMux()
	config.OpenAPIPath = ""
	api := humago.New(own, config)
	api.UseMiddleware(checkSafeguards)
	freeze := route("freeze-tenant", http.MethodPost, "/v1/tenants/{tenant}/settings", "", http.StatusNoContent)
	freeze.Hidden = true
	huma.Register(api, freeze, withOutcome(served(s, "SetTenant", s.freeze)))

	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, pattern := own.Handler(r); pattern != "" {
			own.ServeHTTP(w, r)
			return
		}
		public.ServeHTTP(w, r)
	})
}
