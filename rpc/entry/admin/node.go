package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/check"
)

// NodeToAdd describes a storage node that is to become a member.
type NodeToAdd struct {
	ID           string
	Host         string
	Port         int32
	VirtualNodes int32 // 0 stands for ring.DefaultVirtualNodes.
	Zone         string
	// AcceptDataLoss lets the node's lost disk be refilled from the remaining replicas, even if they may lack writes.
	AcceptDataLoss bool
}

// NodeToRemove names a storage node that is to leave.
type NodeToRemove struct {
	ID             string
	Force          bool // Force declares the node lost, so no data is copied from the node.
	AcceptDataLoss bool // AcceptDataLoss is valid only with Force.
}

// AddNode starts to add a storage node. The results are the migration's id, if data must move, and a message for the client.
func (s *Service) AddNode(ctx context.Context, n NodeToAdd) (migration, message string, err error) {
	node, err := n.check()
	if err != nil {
		return "", "", err
	}
	if !entry.IsAdmin(ctx) {
		if err := s.onlyJoins(ctx, node, n.AcceptDataLoss); err != nil {
			return "", "", err
		}
	}
	begun, err := s.Engine().Members.AddNode(ctx, node)
	if n.AcceptDataLoss && (err == nil || errors.Is(err, coord.ErrUnconfirmed)) { // The majority may be what is lost.
		begun, err = s.Engine().Members.AcceptLostDisks(ctx, n.ID)
	}
	if err != nil {
		return "", "", err
	}
	switch {
	case n.AcceptDataLoss:
		message = "storage node " + n.ID + " is being rebuilt from the replicas that are left"
	case begun.ID != "" && begun.Kind == coord.MigrationReplace:
		message = "storage node " + n.ID + " replaces a lost disk: it is rebuilt once the other replicas suffice"
	case begun.ID != "":
		message = "storage node " + n.ID + " joins: its ranges are being copied to it"
	default:
		message = "storage node " + n.ID + " is registered at " + node.Address()
		if unfinished := s.unfinished(ctx, n.ID); unfinished != "" {
			message += "; migration " + unfinished + " of it has not ended"
		}
	}
	return begun.ID, message, nil
}

// onlyJoins rejects what a storage node's token may not request: accepting data loss, or changing the address of a node
// that still responds. Every storage node knows the UUIDs of all nodes, so a UUID does not prove that a node has moved.
func (s *Service) onlyJoins(ctx context.Context, n coord.StorageNode, acceptLoss bool) error {
	if acceptLoss {
		return fmt.Errorf("%w, which accept_data_loss needs", entry.ErrNoAdmin)
	}
	members, err := s.Engine().Status.Nodes(ctx)
	for _, m := range members {
		if m.ID == n.ID && m.Address() != n.Address() && m.Unavailable == nil {
			if err := s.Engine().Members.CheckMove(ctx, n); errors.Is(err, coord.ErrWrongCluster) {
				return err // The process must stop, or it would get the id when the member restarts.
			}
			return fmt.Errorf("%w, which is needed to change the address of node %q while it responds at %s",
				entry.ErrNoAdmin, n.ID, m.Address())
		}
	}
	return err
}

func (n *NodeToAdd) check() (coord.StorageNode, error) {
	if err := cmp.Or(check.NodeID(n.ID), check.Host(n.Host), check.Port(n.Port),
		check.VirtualNodes(n.VirtualNodes)); err != nil {
		return coord.StorageNode{}, err
	}
	if err := coord.CheckZone(n.Zone); err != nil {
		return coord.StorageNode{}, check.Invalid("zone is %.50q, %w", n.Zone, err)
	}
	virtualNodes := cmp.Or(int(n.VirtualNodes), ring.DefaultVirtualNodes)
	return coord.StorageNode{ID: n.ID, Host: n.Host, Port: int(n.Port), VirtualNodes: virtualNodes, Zone: n.Zone}, nil
}

// unfinished returns the id of a node's waiting or running migration, or "". A failed lookup also yields "".
func (s *Service) unfinished(ctx context.Context, node string) string {
	all, err := s.Engine().Migrations.Migrations(ctx)
	if err != nil {
		return ""
	}
	for _, m := range all {
		if m.Node == node && (m.Status == coord.MigrationPending || m.Status == coord.MigrationInProgress) {
			return m.ID
		}
	}
	return ""
}

// RemoveNode starts to remove a storage node. The results are the migration's id and a message for the client.
func (s *Service) RemoveNode(ctx context.Context, n NodeToRemove) (migration, message string, err error) {
	how, err := n.check()
	if err != nil {
		return "", "", err
	}
	begun, err := s.Engine().Members.RemoveNode(ctx, n.ID, how)
	if err != nil {
		return "", "", err
	}
	if begun.Kind == coord.MigrationAdd {
		return begun.ID, "storage node " + n.ID + " is given up: it had not joined yet", nil
	}
	if n.Force {
		return begun.ID, "storage node " + n.ID + " is given up: what it held is being rebuilt from the others", nil
	}
	return begun.ID, "storage node " + n.ID + " leaves: its ranges are being copied to others", nil
}

func (n *NodeToRemove) check() (coord.Removal, error) {
	if err := check.NodeID(n.ID); err != nil {
		return coord.Removal{}, err
	}
	if n.AcceptDataLoss && !n.Force {
		return coord.Removal{}, check.Invalid(
			"accept_data_loss is set without force; a node that is not lost loses nothing")
	}
	return coord.Removal{Force: n.Force, AcceptLoss: n.AcceptDataLoss}, nil
}

// maxNamedNodes is the maximum number of nodes in one request.
const maxNamedNodes = 1000

// AcceptOlder lets storage nodes that run on an outdated copy of their disk, such as a restored snapshot, count
// towards quorums again. The result lists the given nodes that really had such a copy.
func (s *Service) AcceptOlder(ctx context.Context, ids []string) ([]string, error) {
	if len(ids) == 0 || len(ids) > maxNamedNodes {
		return nil, check.Invalid("%d storage nodes are named, want 1 to %d", len(ids), maxNamedNodes)
	}
	for _, id := range ids {
		if err := check.NodeID(id); err != nil {
			return nil, err
		}
	}
	return s.Engine().Members.AcceptOlder(ctx, ids)
}

// Recover restores an empty or outdated metadata store from the copies on the storage nodes at the given hosts and
// ports. If plan is set, the call is a dry run.
func (s *Service) Recover(ctx context.Context, nodes []coord.StorageNode, plan bool) (coord.Recovery, error) {
	if len(nodes) == 0 || len(nodes) > maxNamedNodes {
		return coord.Recovery{}, check.Invalid("%d storage nodes are named, want 1 to %d", len(nodes), maxNamedNodes)
	}
	for _, n := range nodes {
		if err := cmp.Or(check.Host(n.Host), check.Port(int32(n.Port))); err != nil {
			return coord.Recovery{}, err
		}
	}
	return s.Engine().Cluster.Recover(ctx, nodes, plan)
}

// ChangeToPlan is a change of the storage nodes for a dry run (Service.Plan). Exactly one field must be set.
type ChangeToPlan struct {
	Add    *NodeToAdd
	Remove *NodeToRemove
	Zones  bool // Zones asks what spreading the replicas over the nodes' zones would move.
}

// Plan is a dry run: it returns which data a change of the storage nodes would move.
func (s *Service) Plan(ctx context.Context, change ChangeToPlan) (coord.Plan, error) {
	plan := coord.PlanRequest{Zones: change.Zones}
	given := 0
	if change.Zones {
		given++
	}
	if change.Add != nil {
		given++
		node, err := change.Add.check()
		if err != nil {
			return coord.Plan{}, err
		}
		plan.Add = &node
	}
	if change.Remove != nil {
		given++
		how, err := change.Remove.check()
		if err != nil {
			return coord.Plan{}, err
		}
		plan.Remove, plan.How = change.Remove.ID, how
	}
	if given != 1 {
		return coord.Plan{}, check.Invalid("want one of add, remove and zones")
	}
	return s.Engine().Members.Plan(ctx, plan)
}

// Migration returns the state of a migration.
func (s *Service) Migration(ctx context.Context, id string) (coord.MigrationState, error) {
	if err := check.MigrationID(id); err != nil {
		return coord.MigrationState{}, err
	}
	return s.Engine().Migrations.Migration(ctx, id)
}

// CancelMigration cancels a migration.
func (s *Service) CancelMigration(ctx context.Context, id string) error {
	if err := check.MigrationID(id); err != nil {
		return err
	}
	return s.Engine().Migrations.CancelMigration(ctx, id)
}
