package cli

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/urfave/cli/v3"

	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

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
