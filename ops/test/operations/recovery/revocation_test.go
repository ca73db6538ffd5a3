package recovery

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/internal/wiring"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/rpc/auth"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/admin"
)

// administer returns the administrative API of the first coordinator, as in a process that needs tokens.
func administer(c *cluster.Cluster) *admin.Service {
	parts := wiring.Gate(c.Engine())
	gate, err := entry.New(entry.Options{Engine: parts, Auth: new(auth.Verifier)})
	c.Must(err)
	return admin.New(gate, func() *admin.Engine { return wiring.Admin(c.Engine(), parts) })
}

func TestRevocationOutlivesTheStore(t *testing.T) {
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
			run(t, cluster.Config{}, func(w world) {
				w.found(w.seeds)
				w.start(w.seeds)
				old, other, began := w.DumpMetadata(), w.Coordinators[1], time.Now().Unix()
				other.Metadata.Set(cluster.Silent)
				w.Node("n3").SetReach(cluster.Silent)
				r, _, err := administer(w.Cluster).Revoke(w.Context(), coord.Revocation{Subject: subject})
				w.Must(err)
				if now := time.Now().Unix(); r.Before <= began || r.Before > now {
					t.Errorf("the cut is %d, and the request has lasted from %d to %d", r.Before, began, now)
				}
				time.Sleep(3 * time.Second)
				if v := other.Engine().Cluster.Revocations(); v.Before(subject, "") != r.Before || v.Changes() == 0 {
					t.Error("a coordinator without the store has not learned of the revocation")
				}
				w.Heal()
				fault(w, old)
				v := w.Engine().Cluster.Revocations()
				v.Load(w.Context())
				if v.Before(subject, "") != r.Before || v.Before(subject+"x", "") != 0 {
					t.Errorf("after a start, the cut is %d, want %d", v.Before(subject, ""), r.Before)
				}
			})
		})
	}
}

func TestFullListRefusesOnlyFurtherNames(t *testing.T) {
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
			_, _, err := s.Revoke(c.Context(), coord.Revocation{Subject: subject})
			return err
		}
		_, err := s.DeleteTenant(c.Context(), cluster.Tenant)
		c.Must(errors.Join(err, revoke("last"), revoke("0")))
		if err := revoke("further"); !strings.Contains(fmt.Sprint(err), "is full") {
			t.Errorf("a further subject: %v", err)
		}
		_, err = s.CreateTenant(c.Context(), "other", 1)
		c.Must(err)
		_, err = s.DeleteTenant(c.Context(), "other")
		c.Must(err)
		if all, err := s.Engine().Revocations.List(c.Context()); err != nil || len(all) != coord.MaxRevocations+2 {
			t.Errorf("the list has %d entries, %v", len(all), err)
		}
	})
}

func TestRevocationBeforeTheUpgradeIsFinished(t *testing.T) {
	old := coord.ClusterVersions{Oldest: 1, Newest: coord.ClusterVersion2}
	config := cluster.Config{Supports: old, Coordinators: 1, Options: func(o *engine.Options) { o.Supports = old }}
	cluster.Run(t, config, func(c *cluster.Cluster) {
		s := administer(c)
		_, _, err := s.Revoke(c.Context(), coord.Revocation{Subject: "a"})
		if !errors.Is(err, coord.ErrUpgradeUnfinished) {
			t.Errorf("revoke: %v", err)
		}
		warnings, err := s.DeleteTenant(c.Context(), cluster.Tenant)
		c.Must(err)
		cut := c.Engine().Cluster.Revocations().Before("", cluster.Tenant)
		if len(warnings) != 1 || cut != time.Now().Unix() {
			t.Errorf("after the deletion at %d: cut %d, warnings %q", time.Now().Unix(), cut, warnings)
		}
	})
}
