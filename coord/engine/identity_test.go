package engine_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
)

func TestRunningCoordinators(t *testing.T) {
	cluster := newCluster(t, 3)
	c := cluster.start(t, "c1", func(o *engine.Options) { o.Version, o.GRPCAddress, o.OpsAddress = "v1", "a:1", "a:2" })
	other := cluster.start(t, "c2", nil)
	listed := func() string {
		running, err := c.Coordinators(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		var ids []string
		for _, r := range running {
			ids = append(ids, r.Writer.ID)
			if r.Writer.ID == "c1" && (r.Version != "v1" || r.GRPCAddress != "a:1" || r.OpsAddress != "a:2" || r.StartedAt.Unix() != c.Status(t.Context()).StartedAt.Unix()) {
				t.Errorf("it describes itself as %+v", r)
			}
		}
		return strings.Join(ids, " ")
	}
	until(t, "both are listed", func() bool { return listed() == "c1 c2" })
	if err := other.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	if ids := listed(); ids != "c1" {
		t.Errorf("after c2 has stopped, %s are listed", ids)
	}
}

// If all clocks were an hour ahead and are corrected, replicas reject the
// timestamps of the process clock. A new incarnation starts again from the
// wall clock.
func TestWallClocksJumpBack(t *testing.T) {
	cluster := newCluster(t, 3)
	cluster.ahead.Store(int64(time.Hour))
	c := cluster.start(t, "c1", nil)
	put(t, c, "ahead", "v", coord.Quorum)
	cluster.ahead.Store(0)
	until(t, "writes are accepted again", func() bool {
		_, err := c.Write(t.Context(), coord.WriteRequest{Tenant: "shop", Key: "after", Value: []byte("v")})
		return err == nil
	})
	if s := c.Status(t.Context()); s.NodeID != "c1" || s.Incarnation != 2 {
		t.Errorf("running as %s in incarnation %d, want c1 in 2", s.NodeID, s.Incarnation)
	}
}

// If the lock on a node id is lost, it is acquired again. If another process
// has taken the id, this one takes a free id if it may, and must end otherwise.
func TestNodeIDIsLost(t *testing.T) {
	cluster := newCluster(t, 3)
	lost := make(chan struct{})
	c := cluster.start(t, "c1", func(o *engine.Options) { o.Identity.Lost = lost })
	close(lost)
	until(t, "a new incarnation", func() bool { return c.Status(t.Context()).Incarnation == 2 })
	put(t, c, "k", "v", coord.Quorum)

	d, _ := startRobbed(t, false)
	select {
	case err := <-d.Failed():
		if !errors.Is(err, coord.ErrNodeIDTaken) {
			t.Errorf("failed with %v", err)
		}
	case <-time.After(15 * time.Second):
		t.Error("it goes on under an id that another process holds")
	}

	e, renamed := startRobbed(t, true)
	if id := <-renamed; id != "coordinator-1" || e.Status(t.Context()).NodeID != id {
		t.Errorf("renamed to %q", id)
	}
	put(t, e, "k", "v", coord.Quorum)
	select {
	case err := <-e.Failed():
		t.Errorf("although another id was free, it failed with %v", err)
	default:
	}
}

// startRobbed starts a coordinator whose node id another process took before it
// noticed.
func startRobbed(t *testing.T, auto bool) (_ *engine.Coordinator, renamed chan string) {
	t.Helper()
	cluster := newCluster(t, 3)
	lost, renamed := make(chan struct{}), make(chan string, 1)
	c := cluster.start(t, "c1", func(o *engine.Options) {
		if err := o.Identity.Release(); err != nil {
			t.Fatal(err)
		}
		stolen, err := cluster.metadata.AcquireIdentity(t.Context(), "c1")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { stolen.Release() })
		o.Identity.Lost, o.AutoNodeID = lost, auto
		o.Events.Renamed = func(id string) { renamed <- id }
	})
	close(lost)
	return c, renamed
}
