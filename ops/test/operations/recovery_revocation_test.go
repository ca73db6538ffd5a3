package operations_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/frontend"
	"github.com/pairdb/coordinator/rpc/auth"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/admin"
)

// administer returns the administrative API of the first coordinator, as in a process that needs tokens.
func administer(c *cluster.Cluster) *admin.Service {
	return frontend.New(c.Engine(), entry.Options{Auth: new(auth.Verifier)}).Admin
}

func TestCatalog_RevocationOutlivesTheStore(t *testing.T) {
	subject := strings.Repeat("é", coord.MaxTenantBytes)
	for name, fault := range map[string]func(world, cluster.Dump){
		"outage": func(w world, _ cluster.Dump) {
			w.setStore(cluster.Silent)
			w.Must(w.Coordinators[0].RestartInOutage(w.Nodes()...))
		},
		"older copy": func(w world, old cluster.Dump) { together(func() { w.RevertMetadata(old) }, w.Coordinators...) },
		"emptied":    func(w world, _ cluster.Dump) { together(w.loseStore, w.Coordinators...) },
		"recovered": func(w world, _ cluster.Dump) {
			together(w.loseStore, w.Coordinators...)
			w.recover(w.Coordinators[0])
		},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, cluster.Config{}, func(w world) {
				w.found(w.seeds)
				w.start(w.seeds)
				old := w.DumpMetadata()
				other := w.Coordinators[1]
				began := time.Now().Unix()
				other.Metadata.Set(cluster.Silent)
				w.Node("n3").SetReach(cluster.Silent)
				r, err := administer(w.Cluster).RevokeTokens(w.Context(), &pb.RevokeTokensRequest{Subject: subject})
				w.Must(err)
				if now := time.Now().Unix(); r.IssuedBefore <= began || r.IssuedBefore > now {
					t.Errorf("the cut is %d, and the request has lasted from %d to %d", r.IssuedBefore, began, now)
				}
				time.Sleep(3 * time.Second)
				if v := other.Engine().Cluster.Revocations(); v.Before(subject, "") != r.IssuedBefore ||
					v.Changes() == 0 {
					t.Error("a coordinator without the store has not learned of the revocation")
				}
				w.Heal()
				fault(w, old)
				v := w.Engine().Cluster.Revocations()
				v.Load(w.Context())
				if v.Before(subject, "") != r.IssuedBefore || v.Before(subject+"x", "") != 0 {
					t.Errorf("after a start, the cut is %d, want %d", v.Before(subject, ""), r.IssuedBefore)
				}
			})
		})
	}
}

func TestCatalog_FullListRefusesOnlyFurtherNames(t *testing.T) {
	cluster.Run(t, cluster.Config{Nodes: 1, Coordinators: 1, ReplicationFactor: 1}, func(c *cluster.Cluster) {
		fill := coord.Restoration{Topology: c.Topology(), Replaces: c.Topology().Version}
		fill.Topology.Version++
		for i := range coord.MaxRevocations - 1 {
			fill.Tenants = append(fill.Tenants, coord.Revocation{Subject: fmt.Sprint(i), Before: 1}.Record())
		}
		c.Must(c.Metadata.Restore(c.Context(), fill))
		c.Engine().Cluster.Revocations().Load(c.Context())
		s := administer(c)
		revoke := func(subject string) error {
			_, err := s.RevokeTokens(c.Context(), &pb.RevokeTokensRequest{Subject: subject})
			return err
		}
		_, err := s.DeleteTenant(c.Context(), &pb.DeleteTenantRequest{TenantId: cluster.Tenant})
		c.Must(errors.Join(err, revoke("last"), revoke("0")))
		if err := revoke("further"); !strings.Contains(fmt.Sprint(err), "is full") {
			t.Errorf("a further subject: %v", err)
		}
		_, err = s.CreateTenant(c.Context(), &pb.CreateTenantRequest{TenantId: "other", ReplicationFactor: 1})
		c.Must(err)
		_, err = s.DeleteTenant(c.Context(), &pb.DeleteTenantRequest{TenantId: "other"})
		c.Must(err)
		if all, err := s.Engine().Revocations.List(c.Context()); err != nil || len(all) != coord.MaxRevocations+2 {
			t.Errorf("the list has %d entries, %v", len(all), err)
		}
	})
}
