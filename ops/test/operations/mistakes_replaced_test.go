package operations_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/test/cluster"
)

// firstMachine returns the setup with which the first machine was deployed.
func (s deployment) firstMachine() cluster.Setup {
	return cluster.Setup{Coordinator: s.Coordinators[0], Node: s.Nodes()[0], Store: s.Metadata, Blocks: s.Nodes()}
}

// successor returns the setup of a machine that has the first one's node, with an empty disk.
func (s deployment) successor() cluster.Setup {
	n := s.SpareNode("n1", "successor", cluster.EmptyDisk())
	blocks := append([]*cluster.Node{n}, s.Nodes()[1:]...)
	return cluster.Setup{Coordinator: s.SpareCoordinator("successor"), Node: n, Store: s.Metadata, Blocks: blocks}
}

// replaceFirstMachine stops the first machine, and returns its successor once that is rebuilt.
func (s deployment) replaceFirstMachine() *cluster.Booted {
	s.stop(0)
	b := s.Boot(s.successor())
	s.Eventually("the successor joins", b.Err)
	s.Until("the successor is rebuilt", func() bool {
		t := s.Topology()
		return t.Node("n1").Host == "successor" && !t.Rebuilding("n1")
	})
	return b
}

func (s deployment) wantSuperseded(err error) {
	if !errors.Is(err, engine.ErrSuperseded) || !strings.Contains(fmt.Sprint(err), "leave this one stopped") {
		s.Errorf("got %v, want the refusal of a superseded disk, with advice", err)
	}
}

func TestOwnership_SupersededDiskCannotStart(t *testing.T) {
	for _, successorRuns := range []bool{true, false} {
		t.Run(fmt.Sprint("its successor runs: ", successorRuns), func(t *testing.T) {
			deployed(t, func(s deployment) {
				successor := s.replaceFirstMachine()
				if !successorRuns {
					successor.Kill()
				}
				old := s.Boot(s.firstMachine())
				s.Until("the start ends", func() bool { return !errors.Is(old.Err(), cluster.ErrStarting) })
				s.wantSuperseded(old.Err())
			})
		})
	}
}

func TestOwnership_SupersededDiskIsRefusedWithoutTheStore(t *testing.T) {
	deployed(t, func(s deployment) {
		s.replaceFirstMachine().Kill()
		old := s.firstMachine()
		old.Coordinator.Metadata.Set(cluster.Rejected)
		s.Boot(old)
		time.Sleep(settling)

		// The program does this while it waits for the store to register its blocks.
		own := old.Node.Registration()
		own.UUID = s.before.Node("n1").UUID
		s.wantSuperseded(old.Coordinator.Engine().Members.JoinOwnNode(s.Context(), own))
	})
}

func TestOwnership_SupersededDiskCannotJoin(t *testing.T) {
	deployed(t, func(s deployment) {
		s.replaceFirstMachine()
		old := s.Nodes()[0]
		old.Start()
		s.Refresh() // CheckMove goes by the topology that its coordinator knows.
		members := s.Coordinators[1].Engine().Members
		_, err := members.AddNode(s.Context(), old.Registration())
		s.wantSuperseded(err)
		s.wantSuperseded(members.CheckMove(s.Context(), old.Registration()))
	})
}

func TestOwnership_StoreThatForgotAReplacementRefusesNoNewDisk(t *testing.T) {
	deployed(t, func(s deployment) {
		dump := s.DumpMetadata()
		successor := s.replaceFirstMachine()
		successor.Kill()
		setup := successor.Setup
		setup.Store = s.NewStore(dump)
		s.join(setup)
		s.wantOrder(setup.Coordinator)
	})
}

func TestOwnership_DiskReturnsBeforeItsReplacementBegins(t *testing.T) {
	deployed(t, func(s deployment) {
		s.stop(0)
		s.stop(1) // The rebuild needs both other replicas.
		n := s.successor().Node
		n.Start()
		m, err := s.Coordinators[2].Engine().Members.AddNode(s.Context(), n.Registration())
		s.Must(err)
		s.join(s.firstMachine())
		s.AwaitStatus(m, coord.MigrationCancelled)
	})
}
