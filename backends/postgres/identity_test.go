package postgres

import (
	"testing"

	"github.com/pairdb/coordinator/backends/postgrestest"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/conformance"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

func isLost(i coord.Identity) bool {
	select {
	case <-i.Lost:
		return true
	default:
		return false
	}
}

func acquired(t *testing.T, s *Store, id, want string) coord.Identity {
	t.Helper()
	identity := must.Value(s.AcquireIdentity(t.Context(), id))(t)
	if identity.Writer.ID != want {
		t.Fatalf("acquired %s, want %s", identity.Writer.ID, want)
	}
	return identity
}

func TestIDOfADeadProcess(t *testing.T) {
	t.Parallel()
	url := postgrestest.Shared(t).Database(t)
	elsewhere := opened(t, Options{URL: url, Address: "b:1"})
	for range 2 {
		dying := open(t, Options{URL: url, Address: "a:1"})
		acquired(t, dying, coord.AutoNodeID, "coordinator-1")
		closed(t, dying)
	}
	conformance.WantTaken(t, elsewhere, "coordinator-1")
	must.Value(elsewhere.db.pool.Exec(t.Context(), "UPDATE leases SET ends = ends - $1::interval", IdentityLease))(t)
	acquired(t, elsewhere, coord.AutoNodeID, "coordinator-1")
}

func TestTwinsDeposeEachOtherOnce(t *testing.T) {
	t.Parallel()
	opts := Options{URL: postgrestest.Shared(t).Database(t), Address: "a:1"}
	first := opened(t, opts)
	twin := opened(t, opts)
	held := acquired(t, first, "c1", "c1")
	acquired(t, twin, "c1", "c1")
	must.Eventually(t, "the id is lost", func() bool { return isLost(held) })
	_ = held.Release()
	conformance.WantTaken(t, first, "c1")
}

func TestLeaseExposesAnOlderDatabase(t *testing.T) {
	t.Parallel()
	s := opened(t, Options{URL: postgrestest.Shared(t).Database(t)})
	held := acquired(t, s, "c1", "c1")
	must.Value(s.db.pool.Exec(t.Context(), "UPDATE leases SET ends = ends - $1::interval", renewalInterval))(t)
	must.Eventually(t, "the id is lost", func() bool { return isLost(held) })
	_ = held.Release()
	acquired(t, s, coord.AutoNodeID, "coordinator-1")
}
