package http

import (
	"context"
	"net/http"

	"github.com/danielgtaylor/huma/v2"

	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

type tenantBody struct {
	Status            string `json:"status" enum:"success"`
	TenantID          string `json:"tenant_id"`
	ReplicationFactor int    `json:"replication_factor"`
	CreatedAt         int64  `json:"created_at" doc:"in seconds since 1970"`
	UpdatedAt         int64  `json:"updated_at" doc:"in seconds since 1970"`
	PartitionBy       string `json:"partition_by" enum:"key,tag,tenant"`
}

type tenantOutput struct{ Body tenantBody }

// TenantInput names a tenant in the path of a request.
type TenantInput struct {
	Request
	Tenant string `path:"tenant"`
}

func (in *TenantInput) about() about { return about{tenant: in.Tenant, target: in.Tenant} }

type createTenantInput struct {
	Request
	Body struct {
		TenantID          string `json:"tenant_id,omitempty"`
		ReplicationFactor int32  `json:"replication_factor,omitempty" doc:"default 3"`
		PartitionBy       string `json:"partition_by,omitempty" doc:"key (default), tag or tenant; never changes"`
	}
}

func (in *createTenantInput) about() about {
	return about{tenant: in.Body.TenantID, target: in.Body.TenantID}
}

type setFactorInput struct {
	TenantInput
	Body struct {
		ReplicationFactor int32 `json:"replication_factor,omitempty"`
	}
}

type setFactorOutput struct{ Body setFactorOutputBody }

type setFactorOutputBody struct {
	Status               string `json:"status" enum:"success"`
	TenantID             string `json:"tenant_id"`
	OldReplicationFactor int    `json:"old_replication_factor"`
	NewReplicationFactor int32  `json:"new_replication_factor"`
	MigrationID          string `json:"migration_id"`
	UpdatedAt            int64  `json:"updated_at" doc:"in seconds since 1970"`
}

type limitsOutput struct{ Body *pb.GetTenantLimitsResponse }

func (s *service) limits(ctx context.Context, in *TenantInput, out *limitsOutput) (err error) {
	out.Body, err = s.admin.GetTenantLimits(ctx, &pb.GetTenantLimitsRequest{TenantId: in.Tenant})
	return err
}

type hotKeysInput struct {
	TenantInput
	Prefix string `query:"prefix"`
}

type hotKeysOutput struct{ Body *pb.ListHotKeysResponse }

func (s *service) hotKeys(ctx context.Context, in *hotKeysInput, out *hotKeysOutput) (err error) {
	out.Body, err = s.admin.ListHotKeys(ctx, &pb.ListHotKeysRequest{TenantId: in.Tenant, Prefix: in.Prefix})
	return err
}

func (s *service) tenants(api huma.API) {
	huma.Register(api, route("get-tenant-limits", http.MethodGet, "/v1/tenants/{tenant}/limits",
		"Get the limits and the usage of a tenant", 0),
		served(s, "GetTenantLimits", s.limits))
	huma.Register(api, route("list-hot-keys", http.MethodGet, "/v1/tenants/{tenant}/hot-keys",
		"Estimate the busiest keys at this coordinator", 0),
		served(s, "ListHotKeys", s.hotKeys))
	huma.Register(api, route("create-tenant", http.MethodPost, "/v1/tenants", "Create a tenant", http.StatusCreated),
		served(s, "CreateTenant", func(ctx context.Context, in *createTenantInput, out *tenantOutput) error {
			t, err := s.admin.CreateTenant(ctx, &pb.CreateTenantRequest{
				TenantId: in.Body.TenantID, ReplicationFactor: in.Body.ReplicationFactor,
				PartitionBy: in.Body.PartitionBy,
			})
			if err != nil {
				return err
			}
			out.Body = tenantBody{
				"success", t.TenantId, int(t.ReplicationFactor), t.CreatedAt, t.CreatedAt, t.PartitionBy,
			}
			return nil
		}))
	huma.Register(api, route("get-tenant", http.MethodGet, "/v1/tenants/{tenant}", "Get a tenant", 0),
		served(s, "GetTenant", func(ctx context.Context, in *TenantInput, out *tenantOutput) error {
			t, err := s.admin.GetTenant(ctx, &pb.GetTenantRequest{TenantId: in.Tenant})
			if err != nil {
				return err
			}
			out.Body = tenantBody{
				"success", t.TenantId, int(t.ReplicationFactor), t.CreatedAt, t.UpdatedAt, t.PartitionBy,
			}
			return nil
		}))
	huma.Register(api, route("set-replication-factor", http.MethodPut, "/v1/tenants/{tenant}/replication-factor",
		"Change the replication factor", 0),
		served(s, "UpdateReplicationFactor", func(ctx context.Context, in *setFactorInput, out *setFactorOutput) error {
			m, err := s.admin.UpdateReplicationFactor(ctx, &pb.UpdateReplicationFactorRequest{
				TenantId: in.Tenant, NewReplicationFactor: in.Body.ReplicationFactor,
			})
			if err != nil {
				return err
			}
			out.Body = setFactorOutputBody{
				"success", m.TenantId, int(m.OldReplicationFactor), m.NewReplicationFactor,
				m.MigrationId, m.UpdatedAt,
			}
			return nil
		}))
}
