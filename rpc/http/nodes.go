package http

import (
	"context"
	"net/http"

	"github.com/danielgtaylor/huma/v2"

	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

type addNodeInput struct {
	Request
	Body struct {
		NodeID       string `json:"node_id,omitempty"`
		Host         string `json:"host,omitempty"`
		Port         int32  `json:"port,omitempty"`
		VirtualNodes int32  `json:"virtual_nodes,omitempty" doc:"default 150"`
		Zone         string `json:"zone,omitempty" doc:"where the node runs; replicas of a key are in distinct zones"`
	}
}

func (in *addNodeInput) about() about { return about{target: in.Body.NodeID} }

type removeNodeInput struct {
	Request
	Node  string `path:"id"`
	Force bool   `query:"force" doc:"the node is lost: do not copy its data from it"`
}

func (in *removeNodeInput) about() about { return about{target: in.Node} }

type nodeChange struct {
	Body struct {
		Status              string `json:"status" enum:"success"`
		NodeID              string `json:"node_id"`
		MigrationID         string `json:"migration_id"`
		Message             string `json:"message"`
		EstimatedCompletion int64  `json:"estimated_completion" doc:"in seconds since 1970; 0: unknown"`
	}
}

func (o *nodeChange) fill(node, migration, message string) {
	o.Body.Status = "success"
	o.Body.NodeID = node
	o.Body.MigrationID = migration
	o.Body.Message = message
}

type node struct {
	NodeID           string  `json:"node_id"`
	Host             string  `json:"host"`
	Port             int     `json:"port"`
	Status           string  `json:"status" enum:"active,draining,inactive"`
	VirtualNodes     int     `json:"virtual_nodes"`
	KeysCount        int64   `json:"keys_count"`
	DiskUsagePercent float64 `json:"disk_usage_percent"`
	Zone             string  `json:"zone,omitempty"`
	Group            string  `json:"group" doc:"the nodes of a group hold the same keys; empty without groups"`
}

type nodesOutput struct {
	Body struct {
		Status string `json:"status" enum:"success"`
		Nodes  []node `json:"nodes"`
	}
}

type migrationInput struct {
	Request
	Migration string `path:"id"`
}

func (in *migrationInput) about() about { return about{target: in.Migration} }

type migrationOutput struct {
	Body struct {
		Status          string `json:"status" enum:"success"`
		MigrationID     string `json:"migration_id"`
		Type            string `json:"type"`
		NodeID          string `json:"node_id"`
		MigrationStatus string `json:"migration_status" enum:"pending,in_progress,completed,failed,cancelled"`
		Progress        struct {
			KeysMigrated int64   `json:"keys_migrated"`
			TotalKeys    int64   `json:"total_keys"`
			Percentage   float64 `json:"percentage"`
		} `json:"progress"`
		StartedAt int64 `json:"started_at" doc:"in seconds since 1970; 0: it has not started"`
	}
}

const nodesPath = "/v1/admin/storage-nodes"

func (s *service) nodes(api huma.API) {
	huma.Register(api, route("add-storage-node", http.MethodPost, nodesPath, "Add a storage node", http.StatusAccepted),
		served(s, "AddStorageNode", func(ctx context.Context, in *addNodeInput, out *nodeChange) error {
			m, err := s.admin.AddStorageNode(ctx, &pb.AddStorageNodeRequest{
				NodeId: in.Body.NodeID, Host: in.Body.Host, Port: in.Body.Port,
				VirtualNodes: in.Body.VirtualNodes, Zone: in.Body.Zone,
			})
			out.fill(in.Body.NodeID, m.GetMigrationId(), m.GetMessage())
			return err
		}))
	huma.Register(api, route("remove-storage-node", http.MethodDelete, nodesPath+"/{id}", "Remove a storage node",
		http.StatusAccepted),
		served(s, "RemoveStorageNode", func(ctx context.Context, in *removeNodeInput, out *nodeChange) error {
			m, err := s.admin.RemoveStorageNode(ctx, &pb.RemoveStorageNodeRequest{NodeId: in.Node, Force: in.Force})
			out.fill(in.Node, m.GetMigrationId(), m.GetMessage())
			return err
		}))
	huma.Register(api, route("list-storage-nodes", http.MethodGet, nodesPath, "List the storage nodes", 0),
		served(s, "ListStorageNodes", func(ctx context.Context, in *Request, out *nodesOutput) error {
			nodes, err := s.admin.Engine().Status.Nodes(ctx)
			out.Body.Status = "success"
			out.Body.Nodes = make([]node, len(nodes))
			for i, n := range nodes {
				out.Body.Nodes[i] = node{
					n.ID, n.Host, n.Port, string(n.Status), n.VirtualNodes, n.Keys,
					100 * n.DiskUsedFraction, n.Zone, n.Group,
				}
			}
			return err
		}))
	huma.Register(api, route("get-migration", http.MethodGet, "/v1/admin/migrations/{id}",
		"Get the state of a migration", 0),
		served(s, "GetMigrationStatus", func(ctx context.Context, in *migrationInput, out *migrationOutput) error {
			m, err := s.admin.Engine().Migration(ctx, in.Migration)
			b := &out.Body
			b.Status = "success"
			b.MigrationID = m.ID
			b.Type = m.Kind.Type()
			b.NodeID = m.Node
			b.MigrationStatus = string(m.Status)
			b.Progress.KeysMigrated = m.Keys
			b.Progress.TotalKeys = m.Total
			b.Progress.Percentage = 100 * m.Part
			if !m.StartedAt.IsZero() {
				b.StartedAt = m.StartedAt.Unix()
			}
			return err
		}))
}
