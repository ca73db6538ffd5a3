package parity

import (
	"errors"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/frontend"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/limit"
)

// A tenant whose requests are all rejected must still get its new limits, with the first request after the change.
func TestRejectionsEndWhenTheLimitDoes(t *testing.T) {
	const tenant = "limited"
	low := int64(1000)
	none := int64(coord.NoLimit)
	for name, limited := range map[string]struct {
		change coord.LimitsChange
		want   error
	}{
		"quota": {coord.LimitsChange{StoredBytes: &low}, limit.ErrQuota},
		"rate":  {coord.LimitsChange{BytesPerSecond: &low}, limit.ErrRate},
	} {
		for _, end := range []string{"raised", "deleted", "created again"} {
			t.Run(name+" "+end, func(t *testing.T) {
				cluster.InVirtualTime(t, func(t *testing.T) {
					c := newCluster(t, cluster.Config{}, 1)
					e := c.Engine()
					ctx := t.Context()
					gate := frontend.New(e, entry.Options{}).Gate
					write := func() error {
						time.Sleep(time.Second)
						_, err := gate.Write(ctx, &entry.KeyRequest{
							Tenant: tenant, Key: "k", Value: make([]byte, 100_000),
						})
						return err
					}
					_, err := e.Tenants.CreateTenant(ctx, coord.TenantSpec{ID: tenant, ReplicationFactor: 3})
					must.Succeed(t, err)
					_, err = e.Tenants.SetTenantLimits(ctx, tenant, limited.change)
					must.Succeed(t, err)
					if err := errors.Join(write(), write(), write()); !errors.Is(err, limited.want) {
						t.Fatalf("with the limit: %v, want %v", err, limited.want)
					}
					var want error
					switch end {
					case "raised":
						_, err = e.Tenants.SetTenantLimits(ctx, tenant,
							coord.LimitsChange{StoredBytes: &none, BytesPerSecond: &none})
					case "deleted":
						err = e.Tenants.DeleteTenant(ctx, tenant)
						want = coord.ErrTenantNotFound
					default:
						must.Succeed(t, e.Tenants.DeleteTenant(ctx, tenant))
						_, err = e.Tenants.CreateTenant(ctx, coord.TenantSpec{ID: tenant, ReplicationFactor: 3})
					}
					must.Succeed(t, err)
					if err := write(); !errors.Is(err, want) {
						t.Errorf("got %v, want %v", err, want)
					}
				})
			})
		}
	}
}
