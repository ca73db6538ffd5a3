package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/urfave/cli/v3"
	"google.golang.org/grpc/status"

	"github.com/pairdb/coordinator/ops/internal/remote"
	"github.com/pairdb/coordinator/ring"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

func (in *invocation) nodeCommands() *cli.Command {
	return &cli.Command{Name: "node", Usage: "List, add and remove storage nodes", Commands: []*cli.Command{
		{Name: "list", Usage: "List the storage nodes", Flags: in.flags(""), Action: in.does(listNodes)},
		in.addNodeCommand(), in.removeNodeCommand(), in.scaleDownCommand(), in.zonesCommand(), in.acceptOlderCommand(),
	}}
}

func planFlag(plan *bool) cli.Flag {
	return &cli.BoolFlag{Name: "plan", Destination: plan, Usage: "show which data would move, and change nothing"}
}

func (in *invocation) addNodeCommand() *cli.Command {
	var plan bool
	req := new(pb.AddStorageNodeRequest)
	return &cli.Command{
		Name: "add", ArgsUsage: "ID HOST:PORT", Usage: "Add a storage node",
		Flags: in.flags("", planFlag(&plan),
			&cli.Int32Flag{Name: "virtual-nodes", Destination: &req.VirtualNodes, Usage: "weight, as a `NUMBER` of virtual nodes; 0 means " + strconv.Itoa(ring.DefaultVirtualNodes)},
			&cli.BoolFlag{Name: "accept-data-loss", Destination: &req.AcceptDataLoss, Usage: "rebuild the node's empty disk from the replicas that are left, even if writes may be missing on them"},
			&cli.StringFlag{Name: "zone", Destination: &req.Zone, Usage: "`ZONE` where the node runs; replicas of a key are in distinct zones"}),
		Action: in.does(func(ctx context.Context, in *invocation) error {
			host, port, err := splitAddress(in.args[1])
			if err != nil {
				return err
			}
			req.NodeId, req.Host, req.Port = in.args[0], host, port
			if plan {
				return showPlan(ctx, in, &pb.PlanNodeChangeRequest{Add: req})
			}
			a, err := call(ctx, in, pb.CoordinatorServiceClient.AddStorageNode, req)
			if reason, _ := remote.Details(status.Convert(err)); reason == "QUORUM_NOT_REACHED" {
				if strings.Contains(err.Error(), "compare the catalog") { // the engine has one reason for both
					return fmt.Errorf("too few members respond; start them, or give up one that is lost for good (coordinator node remove -force -accept-data-loss ID): %w", err)
				}
				return fmt.Errorf("the coordinator finds no storage node at %s; start it first (coordinator storage): %w", in.args[1], err)
			}
			if err != nil {
				return err
			}
			return in.output(a, printf("%s%s\n", cmp.Or(a.GetMessage(), "adding node "+a.GetNodeId()), migrationNote(a.GetMigrationId())))
		}),
	}
}

func splitAddress(address string) (host string, port int32, err error) {
	host, portText, err := net.SplitHostPort(address)
	if err != nil || host == "" {
		return "", 0, wrongUsage("%q is not HOST:PORT", address)
	}
	number, err := strconv.ParseUint(portText, 10, 16)
	if err != nil || number == 0 {
		return "", 0, wrongUsage("%q is not HOST:PORT with a port between 1 and 65535", address)
	}
	return host, int32(number), nil
}

func (in *invocation) removeNodeCommand() *cli.Command {
	var plan, yes bool
	req := new(pb.RemoveStorageNodeRequest)
	return &cli.Command{
		Name: "remove", ArgsUsage: "ID", Usage: "Remove a storage node",
		Flags: in.flags("", planFlag(&plan),
			&cli.BoolFlag{Name: "force", Destination: &req.Force, Usage: "the node is lost: rebuild its data from the other replicas"},
			&cli.BoolFlag{Name: "accept-data-loss", Destination: &req.AcceptDataLoss, Usage: "with -force: remove the node even if some keys have no other replica"},
			&cli.BoolFlag{Name: "yes", Destination: &yes, Usage: "with -force: do not ask for a confirmation"}),
		Action: in.does(func(ctx context.Context, in *invocation) error {
			req.NodeId = in.args[0]
			if plan {
				return showPlan(ctx, in, &pb.PlanNodeChangeRequest{Remove: req})
			}
			if req.Force {
				if err := in.confirmOnTerminal(yes, "Give up the data of node "+req.NodeId+"?"); err != nil {
					return err
				}
			}
			a, err := call(ctx, in, pb.CoordinatorServiceClient.RemoveStorageNode, req)
			if err != nil {
				return err
			}
			next := "\n"
			if !req.Force {
				next = "\nWhen coordinator migration list shows it as completed, stop the node. With -join it would join again at its next start.\n"
			}
			return in.output(a, printf("%s%s%s", cmp.Or(a.GetMessage(), "removing node "+a.GetNodeId()), migrationNote(a.GetMigrationId()), next))
		}),
	}
}

func (in *invocation) acceptOlderCommand() *cli.Command {
	var yes bool
	return &cli.Command{
		Name: "accept-older", ArgsUsage: "ID...", Usage: "Accept the disks of storage nodes that were restored from older copies",
		Description: `A storage node whose disk is an older copy has no vote. It is rebuilt from the
other replicas. If these are not enough, because a whole cluster was restored
from snapshots, this command gives the nodes their vote back.`,
		Flags: in.flags("", yesFlag(&yes)),
		Action: in.does(func(ctx context.Context, in *invocation) error {
			if err := in.confirm(yes, "Writes since the copies were made may be lost, and deleted keys may be back. Accept the disks of "+strings.Join(in.args, ", ")+"?"); err != nil {
				return err
			}
			a, err := call(ctx, in, pb.CoordinatorServiceClient.AcceptOlderDisks, &pb.AcceptOlderDisksRequest{NodeIds: in.args})
			if err != nil {
				return err
			}
			if len(a.GetAcceptedNodeIds()) == 0 {
				return in.output(a, printf("none of these disks is an older copy; nothing was changed\n"))
			}
			return in.output(a, printf("%s can vote again\n", strings.Join(a.GetAcceptedNodeIds(), ", ")))
		}),
	}
}

func listNodes(ctx context.Context, in *invocation) error {
	a, err := call(ctx, in, pb.CoordinatorServiceClient.ListStorageNodes, &pb.ListStorageNodesRequest{})
	if err != nil {
		return err
	}
	return in.output(a, func(w io.Writer) error {
		rows, zones := [][]string{nodeHeader}, false
		for _, n := range a.GetNodes() {
			rows = append(rows, nodeRow(n))
			zones = zones || n.GetZone() != "" || n.GetPlacedZone() != ""
		}
		if !zones {
			return table(w, rows)
		}
		rows[0] = append(slices.Clip(rows[0]), "ZONE")
		for i, n := range a.GetNodes() {
			rows[i+1] = append(rows[i+1], cmp.Or(n.GetZone(), "-"))
		}
		return errors.Join(table(w, rows), paragraphs(w, zoneNotes(a.GetNodes())...))
	})
}

var nodeHeader = []string{"NODE", "ADDRESS", "STATUS", "VNODES", "KEYS", "DISK"}

func nodeRow(n *pb.StorageNodeInfo) []string {
	keys, disk := strconv.FormatInt(n.GetKeysCount(), 10), percent(n.GetDiskUsagePercent())
	if n.GetKeysCount() == 0 && n.GetDiskUsagePercent() == 0 { // the coordinator has no heartbeat of it yet
		keys, disk = "-", "-"
	}
	return []string{
		n.GetNodeId(), net.JoinHostPort(n.GetHost(), strconv.Itoa(int(n.GetPort()))), n.GetStatus(),
		strconv.Itoa(int(n.GetVirtualNodes())), keys, disk,
	}
}

func percent(p float32) string { return strconv.FormatFloat(float64(p), 'f', 1, 32) + "%" }

func (in *invocation) zonesCommand() *cli.Command {
	var plan, apply bool
	return &cli.Command{
		Name: "zones", Usage: "Spread replicas over the zones of the storage nodes", UsageText: "coordinator node zones -plan | -apply",
		Description: `Storage nodes record their zone when they join (coordinator storage -zone).
Existing data stays where it is until the zones are applied.`,
		Flags: in.flags("", planFlag(&plan),
			&cli.BoolFlag{Name: "apply", Destination: &apply, Usage: "apply all recorded zones in one migration"}),
		Action: in.does(func(ctx context.Context, in *invocation) error {
			switch {
			case plan == apply:
				return wrongUsage("want -plan or -apply")
			case plan:
				return showPlan(ctx, in, &pb.PlanNodeChangeRequest{Zones: true})
			}
			a, err := call(ctx, in, pb.CoordinatorServiceClient.ApplyZones, &pb.ApplyZonesRequest{})
			if err != nil {
				return err
			}
			if a.GetMigrationId() == "" {
				return in.output(a, printf("nothing to do: placement already uses the zones that the storage nodes report; see coordinator node list\n"))
			}
			return in.output(a, printf("spreading replicas over the recorded zones%s\n", migrationNote(a.GetMigrationId())))
		}),
	}
}

// zoneNotes describes what is unusual about the zones of storage nodes, if some have one.
func zoneNotes(nodes []*pb.StorageNodeInfo) (notes []string) {
	var without []string
	waits := false
	for _, n := range nodes {
		if n.GetZone() == "" {
			without = append(without, n.GetNodeId())
		}
		waits = waits || n.GetStatus() != "inactive" && n.GetZone() != n.GetPlacedZone()
	}
	switch {
	case len(without) == len(nodes) && !waits:
	case len(without) > 0:
		notes = append(notes, fmt.Sprintf("Without a zone: %s. Together they count as one. Restart them with -zone.", strings.Join(without, ", ")))
	case waits:
		notes = append(notes, "Some nodes have a zone that is not used yet: coordinator node zones -plan")
	}
	return notes
}

func (in *invocation) recoverCommand() *cli.Command {
	req := new(pb.RecoverMetadataRequest)
	return &cli.Command{
		Name: "recover", ArgsUsage: "HOST:PORT...", Usage: "Fill an empty or older metadata store from storage nodes",
		Description: `Every storage node keeps a copy of the ring and of all tenants. Start a
coordinator on the new store, and name the storage nodes. One is enough if the
others still have their addresses. No data is changed or removed.`,
		Flags: in.flags("", &cli.BoolFlag{Name: "plan", Destination: &req.Plan, Usage: "show what would be restored, and change nothing"}),
		Action: in.does(func(ctx context.Context, in *invocation) error {
			for _, address := range in.args {
				host, port, err := splitAddress(address)
				if err != nil {
					return err
				}
				req.Nodes = append(req.Nodes, &pb.NodeAddress{Host: host, Port: port})
			}
			r, err := call(ctx, in, pb.CoordinatorServiceClient.RecoverMetadata, req)
			if err != nil {
				return err
			}
			return in.output(r, func(w io.Writer) error { return showRecovery(w, r, req.Plan) })
		}),
	}
}

func showRecovery(w io.Writer, r *pb.RecoverMetadataResponse, plan bool) error {
	rows := [][]string{{"NODE", "ADDRESS", "STATUS", "UP"}}
	verb := "Restored"
	if plan {
		verb = "Would restore"
	}
	notes := []string{fmt.Sprintf("%s cluster %s: ring epoch %d (the store had %d), tenants: %d, deletions of tenants: %d.",
		verb, r.GetCluster(), r.GetEpoch(), r.GetStoredEpoch(), r.GetTenants(), r.GetDeletions())}
	if !r.GetNeeded() {
		notes[0] = "The metadata store lacks nothing of cluster " + r.GetCluster() + "."
	}
	for _, n := range r.GetNodes() {
		rows = append(rows, append(nodeRow(n.GetNode())[:3], yesOrNo(n.GetReachable())))
		notes = append(notes, nodeNotes(n)...)
	}
	return errors.Join(table(w, rows), paragraphs(w, notes...))
}
