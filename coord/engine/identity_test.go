package engine_test

import (
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

func TestCluster_RunningCoordinators(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 3)
		e := start(c, func(o *engine.Options) {
			o.Version = "v1"
			o.GRPCAddress = "a:1"
			o.OpsAddress = "a:2"
		})
		other := start(c, nil)
		listed := func() string {
			running, err := e.Cluster.Coordinators(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			var ids []string
			for _, r := range running {
				ids = append(ids, r.Writer.ID)
				if r.Writer.ID == "c1" && (r.Version != "v1" || r.GRPCAddress != "a:1" || r.OpsAddress != "a:2" ||
					r.StartedAt.Unix() != e.Status(t.Context()).StartedAt.Unix()) {
					t.Errorf("it describes itself as %+v", r)
				}
			}
			return strings.Join(ids, " ")
		}
		must.Eventually(t, "both are listed", func() bool { return listed() == "c1 c2" })
		if err := other.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		if ids := listed(); ids != "c1" {
			t.Errorf("after c2 has stopped, %s are listed", ids)
		}
	})
}

// If the lease on a node id is lost, it is acquired again. If another process
// has taken the id, this one takes a free id if it may, and is provisional otherwise.
func TestCluster_NodeIDIsLost(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 3)
		lost := make(chan struct{})
		e := start(c, func(o *engine.Options) { o.Identity.Lost = lost })
		close(lost)
		must.Eventually(t, "a new incarnation", func() bool { return e.Status(t.Context()).Incarnation == 2 })
		put(t, e, "k", "v", coord.Quorum)

		fixed, renamed := startWithStolenID(t, false)
		if id := <-renamed; !strings.HasPrefix(id, "provisional-") || len(fixed.Cluster.Failed()) > 0 {
			t.Errorf("renamed to %q, or failed", id)
		}
		put(t, fixed, "k", "v", coord.Quorum)

		auto, renamed := startWithStolenID(t, true)
		if id := <-renamed; id != "coordinator-1" || auto.Status(t.Context()).NodeID != id {
			t.Errorf("renamed to %q", id)
		}
		put(t, auto, "k", "v", coord.Quorum)
		select {
		case err := <-auto.Cluster.Failed():
			t.Errorf("although another id was free, it failed with %v", err)
		default:
		}
	})
}

// startWithStolenID starts a coordinator whose node id another process took before it
// noticed.
func startWithStolenID(t *testing.T, auto bool) (_ *engine.Coordinator, renamed chan string) {
	t.Helper()
	c := newCluster(t, 3)
	lost := make(chan struct{})
	renamed = make(chan string, 1)
	e := start(c, func(o *engine.Options) {
		if err := o.Identity.Release(); err != nil {
			t.Fatal(err)
		}
		stolen, err := c.Metadata.AcquireIdentity(t.Context(), "c1")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { stolen.Release() })
		o.Identity.Lost = lost
		if auto {
			o.NodeID = coord.AutoNodeID
		}
		o.Events.Renamed = func(id string) { renamed <- id }
	})
	close(lost)
	return e, renamed
}

// Two processes with one provisional id write different versions, and take regular ids when the store grants them.
func TestCluster_ProvisionalIdentity(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 3)
		start(c, nil)
		blocker, err := c.Metadata.AcquireIdentity(t.Context(), "wanted")
		c.Must(err)
		provisional := func(o *engine.Options) {
			c.Must(o.Identity.Release())
			o.Identity = coord.Identity{}
			o.NodeID = "wanted"
		}
		a := start(c, provisional)
		b := start(c, provisional)
		write := func(e *engine.Coordinator) coord.Head {
			put(t, e, "k", "v", coord.All)
			return held(t, c.Node("n1"), "k")
		}
		first := write(a)
		second := write(b)
		if first.Writer == second.Writer || len(second.Clock) != 1 ||
			a.Cluster.Identity.Name() == b.Cluster.Identity.Name() {
			t.Errorf("versions %v and %v, names %s and %s",
				&first, &second, a.Cluster.Identity.Name(), b.Cluster.Identity.Name())
		}

		time.Sleep(time.Minute)
		select {
		case err := <-a.Cluster.Failed():
			t.Errorf("a provisional identity did not wait for its id: %v", err)
		default:
		}
		c.Must(b.Close(t.Context()))
		c.Must(blocker.Release())
		must.Eventually(t, "a regular identity", func() bool { return write(a).Writer.ID == "wanted" })
	})
}
