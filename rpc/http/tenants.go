package http

import (
	"context"
	"net/http"

	"github.com/danielgtaylor/huma/v2"

	"github.com/pairdb/coordinator/coord"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

type tenantBody struct {
	Status            string `json:"status" enum:"success"`
	TenantID          string `json:"tenant_id"`
	ReplicationFactor int    `json:"replication_factor"`
	CreatedAt         int64  `json:"created_at" doc:"in seconds since 1970"`
	UpdatedAt         int64  `json:"updated_at" doc:"in seconds since 1970"`
}

type tenantOutput struct{ Body tenantBody }

func (o *tenantOutput) fill(t *coord.Tenant) {
	o.Body = tenantBody{"success", t.ID, t.ReplicationFactor, t.CreatedAt.Unix(), t.UpdatedAt.Unix()}
}

// TenantInput names a tenant in the path of a request.
type TenantInput struct {
	Request
	Tenant string `path:"tenant"`
}

type createTenantInput struct {
	Request
	Body struct {
		_                 open   `additionalProperties:"true"`
		TenantID          string `json:"tenant_id,omitempty"`
		ReplicationFactor int32  `json:"replication_factor,omitempty" doc:"default 3"`
	}
}

type setFactorInput struct {
	TenantInput
	Body struct {
		_                 open  `additionalProperties:"true"`
		ReplicationFactor int32 `json:"replication_factor,omitempty"`
	}
}

type setFactorOutput struct {
	Body struct {
		Status               string `json:"status" enum:"success"`
		TenantID             string `json:"tenant_id"`
		OldReplicationFactor int    `json:"old_replication_factor"`
		NewReplicationFactor int32  `json:"new_replication_factor"`
		MigrationID          string `json:"migration_id"`
		UpdatedAt            int64  `json:"updated_at" doc:"in seconds since 1970"`
	}
}

type limitsOutput struct{ Body *pb.GetTenantLimitsResponse }

func (s *service) limits(ctx context.Context, in *TenantInput) (*limitsOutput, error) {
	out := new(limitsOutput)
	return out, s.serve(ctx, &in.Request, "GetTenantLimits", about{tenant: in.Tenant},
		func(ctx context.Context) (err error) {
			out.Body, err = s.admin.Limits(ctx, in.Tenant)
			return err
		})
}

type hotKeysInput struct {
	TenantInput
	Prefix string `query:"prefix"`
}

type hotKeysOutput struct{ Body *pb.ListHotKeysResponse }

func (s *service) hotKeys(ctx context.Context, in *hotKeysInput) (*hotKeysOutput, error) {
	out := new(hotKeysOutput)
	return out, s.serve(ctx, &in.Request, "ListHotKeys", about{tenant: in.Tenant},
		func(ctx context.Context) (err error) {
			out.Body, err = s.admin.HotKeys(ctx, in.Tenant, in.Prefix)
			return err
		})
}

func (s *service) tenants(api huma.API) {
	huma.Register(api, route("get-tenant-limits", http.MethodGet, "/v1/tenants/{tenant}/limits",
		"Get the limits and the usage of a tenant", 0), s.limits)
	huma.Register(api, route("list-hot-keys", http.MethodGet, "/v1/tenants/{tenant}/hot-keys",
		"Estimate the busiest keys at this coordinator", 0), s.hotKeys)
	huma.Register(api, route("create-tenant", http.MethodPost, "/v1/tenants", "Create a tenant", http.StatusCreated),
		func(ctx context.Context, in *createTenantInput) (*tenantOutput, error) {
			out := new(tenantOutput)
			return out, s.serve(ctx, &in.Request, "CreateTenant", about{
				tenant: in.Body.TenantID, target: in.Body.TenantID,
			}, func(ctx context.Context) error {
				t, err := s.admin.CreateTenant(ctx, in.Body.TenantID, in.Body.ReplicationFactor)
				out.fill(&t)
				return err
			})
		})
	huma.Register(api, route("get-tenant", http.MethodGet, "/v1/tenants/{tenant}", "Get a tenant", 0),
		func(ctx context.Context, in *TenantInput) (*tenantOutput, error) {
			out := new(tenantOutput)
			return out, s.serve(ctx, &in.Request, "GetTenant", about{tenant: in.Tenant, target: in.Tenant},
				func(ctx context.Context) error {
					t, err := s.admin.Tenant(ctx, in.Tenant)
					out.fill(&t)
					return err
				})
		})
	huma.Register(api, route("set-replication-factor", http.MethodPut, "/v1/tenants/{tenant}/replication-factor",
		"Change the replication factor", 0), func(ctx context.Context, in *setFactorInput) (*setFactorOutput, error) {
		out := new(setFactorOutput)
		return out, s.serve(ctx, &in.Request, "UpdateReplicationFactor", about{tenant: in.Tenant, target: in.Tenant},
			func(ctx context.Context) error {
				before, migration, err := s.admin.SetReplicationFactor(ctx, in.Tenant, in.Body.ReplicationFactor)
				b := &out.Body
				b.Status = "success"
				b.TenantID = before.ID
				b.OldReplicationFactor = before.ReplicationFactor
				b.NewReplicationFactor = in.Body.ReplicationFactor
				b.MigrationID, b.UpdatedAt = migration.ID, before.UpdatedAt.Unix()
				return err
			})
	})
}
