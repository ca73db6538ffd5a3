package operations_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/internal/wiring"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/admin"
)

// stallingTenants calls stall between the read of a tenant and its return.
type stallingTenants struct {
	adminTenants
	stall func()
}

// adminTenants keeps the embedded field from hiding the method Tenants.
type adminTenants = admin.Tenants

func (s stallingTenants) Tenant(ctx context.Context, id string) (coord.Tenant, error) {
	defer s.stall()
	return s.adminTenants.Tenant(ctx, id)
}

func TestGuard_StalledDeletionRevokesNoTokenOfTheSuccessor(t *testing.T) {
	runGuarded(t, func(g guarded) {
		var successor entry.Token
		e := wiring.Admin(g.co.Engine(), g.parts)
		e.Tenants = stallingTenants{e.Tenants, func() {
			g.handOver()
			successor = g.customer()
		}}
		stalled := admin.New(g.gate, func() *admin.Engine { return e })
		_, err := stalled.DeleteTenantIf(g.Context(), cluster.Tenant, cluster.Tenant)
		if !errors.Is(err, coord.ErrTenantNotFound) {
			g.Errorf("the duplicate gets %v", err)
		}
		g.Must(g.serve(successor, requests["read"]))
	})
}

// slowDeletion replaces the deletion of a tenant.
type slowDeletion struct {
	adminTenants
	meanwhile func()
}

func (s slowDeletion) DeleteTenant(context.Context, string) error {
	s.meanwhile()
	return nil
}

func TestGuard_DeletionOutwaitsTheRevocationOfADuplicate(t *testing.T) {
	runGuarded(t, func(g guarded) {
		e := wiring.Admin(g.co.Engine(), g.parts)
		e.Tenants = slowDeletion{e.Tenants, func() {
			time.Sleep(time.Second)
			_, _, err := e.Revocations.Revoke(g.Context(), coord.Revocation{Tenant: cluster.Tenant})
			g.Must(err)
		}}
		_, err := admin.New(g.gate, func() *admin.Engine { return e }).DeleteTenantIf(g.Context(), cluster.Tenant, "")
		g.Must(err)
		_, err = g.gate.Authenticate(g.token("tenant_id", cluster.Tenant))
		g.Must(err)
	})
}
