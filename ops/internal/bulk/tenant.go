package bulk

import (
	"context"

	"github.com/jackc/pgx/v5"
)

// Tenant is a tenant of the old PairDB implementation, from which data is imported.
type Tenant struct {
	ID                string
	ReplicationFactor int32
}

// ReadTenants returns the tenants in the earlier PairDB's Postgres database.
func ReadTenants(ctx context.Context, url string) ([]Tenant, error) {
	conn, err := pgx.Connect(ctx, url)
	if err != nil {
		return nil, err
	}
	defer conn.Close(context.WithoutCancel(ctx))
	// CollectRows also returns the error of Query.
	rows, _ := conn.Query(ctx, "SELECT tenant_id, replication_factor FROM tenants ORDER BY tenant_id")
	return pgx.CollectRows(rows, pgx.RowToStructByPos[Tenant])
}
