package http

import (
	"context"
	"net/http"

	"github.com/danielgtaylor/huma/v2"

	"github.com/pairdb/coordinator/rpc/entry/admin"
)

type addNodeInput struct {
	Request
	Body struct {
		_            open   `additionalProperties:"true"`
		NodeID       string `json:"node_id,omitempty"`
		Host         string `json:"host,omitempty"`
		Port         int32  `json:"port,omitempty"`
		VirtualNodes int32  `json:"virtual_nodes,omitempty" doc:"default 150"`
		Zone         string `json:"zone,omitempty" doc:"where the node runs; replicas of a key are in distinct zones"`
	}
}

type removeNodeInput struct {
	Request
	Node  string `path:"id"`
	Force bool   `query:"force" doc:"the node is lost: do not copy its data from it"`
}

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
	o.Body.Status, o.Body.NodeID, o.Body.MigrationID, o.Body.Message = "success", node, migration, message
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
		func(ctx context.Context, in *addNodeInput) (*nodeChange, error) {
			out := new(nodeChange)
			return out, s.serve(ctx, &in.Request, "AddStorageNode", about{target: in.Body.NodeID},
				func(ctx context.Context) error {
					migration, message, err := s.admin.AddNode(ctx, admin.NodeToAdd{
						ID: in.Body.NodeID, Host: in.Body.Host, Port: in.Body.Port,
						VirtualNodes: in.Body.VirtualNodes, Zone: in.Body.Zone,
					})
					out.fill(in.Body.NodeID, migration, message)
					return err
				})
		})
	huma.Register(api, route("remove-storage-node", http.MethodDelete, nodesPath+"/{id}", "Remove a storage node",
		http.StatusAccepted), func(ctx context.Context, in *removeNodeInput) (*nodeChange, error) {
		out := new(nodeChange)
		return out, s.serve(ctx, &in.Request, "RemoveStorageNode", about{target: in.Node},
			func(ctx context.Context) error {
				migration, message, err := s.admin.RemoveNode(ctx, admin.NodeToRemove{ID: in.Node, Force: in.Force})
				out.fill(in.Node, migration, message)
				return err
			})
	})
	huma.Register(api, route("list-storage-nodes", http.MethodGet, nodesPath, "List the storage nodes", 0),
		func(ctx context.Context, in *Request) (*nodesOutput, error) {
			out := new(nodesOutput)
			return out, s.serve(ctx, in, "ListStorageNodes", about{}, func(ctx context.Context) error {
				nodes, err := s.admin.Engine().Status.Nodes(ctx)
				out.Body.Status, out.Body.Nodes = "success", make([]node, len(nodes))
				for i, n := range nodes {
					out.Body.Nodes[i] = node{
						n.ID, n.Host, n.Port, string(n.Status), n.VirtualNodes, n.Keys,
						100 * n.DiskUsedFraction, n.Zone,
					}
				}
				return err
			})
		})
	huma.Register(api, route("get-migration", http.MethodGet, "/v1/admin/migrations/{id}",
		"Get the state of a migration", 0), func(ctx context.Context, in *migrationInput) (*migrationOutput, error) {
		out := new(migrationOutput)
		return out, s.serve(ctx, &in.Request, "GetMigrationStatus", about{target: in.Migration},
			func(ctx context.Context) error {
				m, err := s.admin.Migration(ctx, in.Migration)
				b := &out.Body
				b.Status = "success"
				b.MigrationID = m.ID
				b.Type = m.Kind.Type()
				b.NodeID = m.Node
				b.MigrationStatus = string(m.Status)
				b.Progress.KeysMigrated, b.Progress.TotalKeys, b.Progress.Percentage = m.Keys, m.Total, 100*m.Part
				if !m.StartedAt.IsZero() {
					b.StartedAt = m.StartedAt.Unix()
				}
				return err
			})
	})
}
