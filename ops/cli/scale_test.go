package cli

import (
	"slices"
	"testing"

	"google.golang.org/grpc/codes"

	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// shrinking is a cluster in which each removal ends when the migrations are listed for
// the second time.
type shrinking struct {
	nodes      []string
	migrations []*pb.GetMigrationStatusResponse
	listed     int
	ending     string // the status with which removals end
	asked      []string
}

func (s *shrinking) respond(q any) (any, error) {
	switch q := q.(type) {
	case *pb.ListStorageNodesRequest:
		all := new(pb.ListStorageNodesResponse)
		for _, id := range s.nodes {
			all.Nodes = append(all.Nodes, &pb.StorageNodeInfo{NodeId: id})
		}
		return all, nil
	case *pb.RemoveStorageNodeRequest:
		s.asked = append(s.asked, q.NodeId)
		s.listed = 0
		s.migrations = append(s.migrations, &pb.GetMigrationStatusResponse{
			MigrationId: "m-" + q.NodeId, NodeId: q.NodeId, Status: "in_progress",
		})
		return &pb.RemoveStorageNodeResponse{NodeId: q.NodeId, MigrationId: "m-" + q.NodeId}, nil
	case *pb.ListMigrationsRequest:
		s.listed++
		if s.listed == 2 {
			for _, m := range s.migrations {
				if m.Status == "in_progress" {
					m.Status = s.ending
					s.nodes = slices.DeleteFunc(s.nodes, func(id string) bool {
						return id == m.NodeId && s.ending == "completed"
					})
				}
			}
		}
		return &pb.ListMigrationsResponse{Migrations: s.migrations}, nil
	}
	return nil, failure(codes.Unimplemented, "", "", "unexpected")
}

func TestScaleDownWaitsForTheData(t *testing.T) {
	all := []string{"other-9", "storage-0", "storage-1", "storage-10", "storage-2", "storage-x"}
	s := &shrinking{nodes: slices.Clone(all), ending: "completed"}
	addr := (&server{other: s.respond}).start(t)
	run(t, addr, "", "node", "scale-down", "storage", "2").expect(t, 0, "removed storage-10, storage-2\n", "")
	if want := []string{"other-9", "storage-0", "storage-1", "storage-x"}; !slices.Equal(s.nodes, want) {
		t.Errorf("left are %q, want %q", s.nodes, want)
	}
	// Running it again changes nothing.
	run(t, addr, "", "node", "scale-down", "storage", "2").expect(t, 0, "no node had to be removed\n", "")
	if len(s.asked) != 2 {
		t.Errorf("removals of %q", s.asked)
	}
}

// A removal that an interrupted command has begun is not begun again.
func TestScaleDownContinues(t *testing.T) {
	s := &shrinking{nodes: []string{"storage-0", "storage-1"}, ending: "completed",
		migrations: []*pb.GetMigrationStatusResponse{{MigrationId: "m", NodeId: "storage-1", Status: "in_progress"}}}
	run(t, (&server{other: s.respond}).start(t), "", "node", "scale-down", "storage", "1").expect(t, 0,
		"no node had to be removed\n", "")
	if len(s.asked) != 0 {
		t.Errorf("removals of %q", s.asked)
	}
}

// If the data cannot be copied, the command fails, so that nobody deletes the node.
func TestScaleDownFailsWithItsRemoval(t *testing.T) {
	for _, ending := range []string{"failed", "cancelled"} {
		s := &shrinking{nodes: []string{"storage-0", "storage-1"}, ending: ending}
		run(t, (&server{other: s.respond}).start(t), "", "node", "scale-down", "storage", "1").
			expect(t, 1, "", "error: the removal of node storage-1 was "+ending+"\n")
	}
	run(t, "127.0.0.1:1", "", "node", "scale-down", "storage", "0").
		expect(t, 2, "", "error: COUNT is \"0\", want a number of at least 1\n"+
			"Usage: coordinator node scale-down [flags] NAME COUNT (-h for details)\n")
}

func TestScaleDownCheckChangesNothing(t *testing.T) {
	const needed = "error: the cluster still needs nodes after storage-0; first run: " +
		"coordinator node scale-down storage 1\n"
	member := &shrinking{nodes: []string{"storage-0", "storage-1"}}
	joining := &shrinking{
		nodes:      []string{"storage-0"},
		migrations: []*pb.GetMigrationStatusResponse{{MigrationId: "m", NodeId: "storage-1", Status: "pending"}},
	}
	for _, s := range []*shrinking{member, joining} {
		addr := (&server{other: s.respond}).start(t)
		run(t, addr, "", "node", "scale-down", "-check", "storage", "1").expect(t, 1, "", needed)
		run(t, addr, "", "node", "scale-down", "-check", "storage", "2").expect(t, 0, "no node had to be removed\n", "")
		if len(s.asked) != 0 {
			t.Errorf("removals of %q", s.asked)
		}
	}
}

func TestScaleDownFailsForAMistypedName(t *testing.T) {
	s := &shrinking{nodes: []string{"storage-0", "storage-1"}}
	run(t, (&server{other: s.respond}).start(t), "", "node", "scale-down", "storge", "1").
		expect(t, 1, "", "error: no storage node is named storge-NUMBER; see: coordinator node list\n")
}
