package main

import (
	"context"
	"fmt"
	"os"

	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// exportedTenants is how many of the small tenants are backed up.
const exportedTenants = 20

// measureScans adds a large tenant with as many keys as all others together. It measures
// listings and backups, whose cost should depend on the size of the tenant alone.
func (o *manyOptions) measureScans(ctx context.Context, c *manyCluster) (figures []figure, err error) {
	if _, err := c.clients[0].CreateTenant(ctx,
		&pb.CreateTenantRequest{TenantId: tenant, ReplicationFactor: storageNodes}); err != nil {
		return nil, fmt.Errorf("create tenant: %w", err)
	}
	large := o.load
	large.Tenants = 0
	if _, err := c.fill(ctx, large, o.count); err != nil {
		return nil, err
	}
	for _, scan := range []struct {
		name  string
		units int
		do    func() error
	}{
		{"list a large tenant: CPU time per key", o.count, func() error { return c.list(ctx, tenant) }},
		{"back up a large tenant: CPU time per key", o.count, func() error { return c.export(ctx, tenant) }},
		{"back up small tenants: CPU time per tenant", exportedTenants, func() (err error) {
			for i := 0; i < exportedTenants && err == nil; i++ {
				err = c.export(ctx, o.load.TenantOf(i))
			}
			return err
		}},
	} {
		fmt.Fprintln(os.Stderr, "bench:", scan.name)
		s, err := c.spend(scan.do)
		if err != nil {
			return nil, err
		}
		figures = append(figures, figure{
			scan.name, "us", (s.coordinator + s.storage).Seconds() * 1e6 / float64(scan.units),
		})
	}
	return figures, nil
}

func (c *manyCluster) list(ctx context.Context, tenant string) error {
	if _, err := drain(c.clients[0].ScanKeys(ctx, &pb.ScanKeysRequest{TenantId: tenant})); err != nil {
		return fmt.Errorf("list the keys of %s: %w", tenant, err)
	}
	return nil
}

func (c *manyCluster) export(ctx context.Context, tenant string) error {
	if _, err := drain(c.clients[0].ExportVersions(ctx, &pb.ExportVersionsRequest{TenantId: tenant})); err != nil {
		return fmt.Errorf("export %s: %w", tenant, err)
	}
	return nil
}
