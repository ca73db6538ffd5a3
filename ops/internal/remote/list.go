package remote

import (
	"context"
	"io"

	"github.com/pairdb/coordinator/rpc/client"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// tenantPageSize is the number of tenants requested at once.
const tenantPageSize = 500

// Tenants returns all tenants, and on request their sizes.
func (c *Conn) Tenants(ctx context.Context, sizes bool) ([]*pb.GetTenantResponse, error) {
	return c.tenants(ctx, &pb.ListTenantsRequest{IncludeSizes: sizes})
}

// TenantsWithLimits returns all tenants with their own limits.
func (c *Conn) TenantsWithLimits(ctx context.Context) ([]*pb.GetTenantResponse, error) {
	return c.tenants(ctx, &pb.ListTenantsRequest{IncludeLimits: true})
}

func (c *Conn) tenants(ctx context.Context, req *pb.ListTenantsRequest) (tenants []*pb.GetTenantResponse, err error) {
	req.PageSize = tenantPageSize
	for {
		var page *pb.ListTenantsResponse
		err := c.Once(ctx, func(ctx context.Context) (err error) {
			page, err = c.ListTenants(ctx, req)
			return err
		})
		if err != nil {
			return nil, err
		}
		tenants = append(tenants, page.GetTenants()...)
		req.PageToken = page.GetNextPageToken()
		if req.PageToken == "" {
			return tenants, nil
		}
	}
}

// leasePageSize is the number of leases requested at once.
const leasePageSize = 1000

// Leases returns the leases of a tenant that are held and whose names have the prefix.
func (c *Conn) Leases(ctx context.Context, tenant, prefix string) (leases []*pb.HeldLease, err error) {
	for token := ""; ; {
		req := &pb.ListLeasesRequest{TenantId: tenant, Prefix: prefix, PageSize: leasePageSize, PageToken: token}
		var page *pb.ListLeasesResponse
		// One page may use up the tenant's rate, which then rejects the next page.
		err := c.Retry(ctx, func(ctx context.Context) (err error) {
			page, err = c.ListLeases(ctx, req)
			return err
		})
		if err != nil {
			return nil, err
		}
		leases = append(leases, page.GetLeases()...)
		token = page.GetNextPageToken()
		if token == "" {
			return leases, nil
		}
	}
}

// EachKey calls found for each key that a request selects. The value is nil unless the coordinator sent a value.
// To resume a broken stream, EachKey modifies req.
func (c *Conn) EachKey(
	ctx context.Context, req *pb.ScanKeysRequest, found func(key string, value *pb.ScannedValue) error,
) error {
	return c.Resume(ctx, client.Temporary, func() (bool, error) { return c.scanOnce(ctx, req, found) })
}

// scanOnce reads one stream of keys until the stream ends or breaks.
func (c *Conn) scanOnce(
	ctx context.Context, req *pb.ScanKeysRequest, found func(string, *pb.ScannedValue) error,
) (progressed bool, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := c.ScanKeys(ctx, req)
	if err != nil {
		return false, err
	}
	for {
		page, err := stream.Recv()
		if err == io.EOF {
			return progressed, nil
		}
		if err != nil {
			return progressed, err
		}
		progressed = true
		values := page.GetValues()
		for i, key := range page.GetKeys() {
			var value *pb.ScannedValue
			if len(values) > 0 && int(values[0].GetIndex()) == i {
				value = values[0]
				values = values[1:]
			}
			if err := found(key, value); err != nil {
				return progressed, err
			}
		}
		req.ResumeToken = page.GetResumeToken()
		if req.ResumeToken == "" {
			return progressed, nil
		}
	}
}

// DescribeCluster returns the cluster's id, version and time, and whether a migration runs. It begins no backup.
func (c *Conn) DescribeCluster(ctx context.Context) (*pb.BeginBackupResponse, error) {
	return Call(ctx, c, c.BeginBackup, new(pb.BeginBackupRequest))
}
