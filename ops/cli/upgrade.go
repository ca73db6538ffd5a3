package cli

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/urfave/cli/v3"

	"github.com/pairdb/coordinator/coord"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

func (g *clusterCommands) upgradeCommand() *cli.Command {
	return &cli.Command{Name: "upgrade", Usage: "Follow and finish an upgrade", Commands: []*cli.Command{
		{
			Name: "status", Usage: "Show the cluster version, and the build of every process",
			Flags: g.conn.flags(""), Action: g.showUpgrade,
		},
		{
			Name: "finish", Usage: "Raise the cluster version; older builds cannot run afterwards",
			Description: `Run it when every coordinator and storage node has the new build. Until then,
any process can go back to the old one. The command changes nothing if a
process is older or does not respond, and it can be repeated.`,
			Flags: g.conn.flags(""), Action: g.finishUpgrade,
		},
	}}
}

func (g *clusterCommands) showUpgrade(ctx context.Context, _ *cli.Command) error {
	a, err := call(ctx, g.conn, pb.CoordinatorServiceClient.GetUpgradeStatus, &pb.GetUpgradeStatusRequest{})
	if err != nil {
		return err
	}
	rows := [][]string{{"PROCESS", "KIND", "VERSION", "CLUSTER VERSIONS"}}
	var obstacles, unknown []string
	for _, p := range a.GetProcesses() {
		rows = append(rows, []string{p.GetNodeId(), p.GetKind(), cmp.Or(p.GetVersion(), "-"), supportedVersions(p)})
		if p.GetObstacle() != "" {
			obstacles = append(obstacles, p.GetNodeId()+" "+p.GetObstacle()+".")
		} else if p.GetNewestClusterVersion() == 0 { // Only a dormant cluster can finish without a node.
			unknown = append(unknown, p.GetNodeId())
		}
	}
	verdict := fmt.Sprintf("The cluster has version %d. ", a.GetClusterVersion())
	switch target := a.GetTargetClusterVersion(); {
	case target == a.GetClusterVersion():
		verdict += "There is no upgrade to finish."
	case len(obstacles) > 0:
		verdict += fmt.Sprintf("The upgrade to version %d cannot be finished yet:", target)
	case len(unknown) > 0:
		verdict += fmt.Sprintf("The build of %s is unknown. The other processes support version %d. "+
			"Once a majority of the storage nodes responds, you can run: coordinator upgrade finish",
			strings.Join(unknown, ", "), target)
	default:
		verdict += fmt.Sprintf(
			"Every process supports version %d, and can still go back until you run: coordinator upgrade finish",
			target)
	}
	return g.out.message(a, g.out.table(rows)+paragraphs(append([]string{verdict}, obstacles...)...))
}

func supportedVersions(p *pb.ProcessBuild) string {
	switch oldest, newest := p.GetOldestClusterVersion(), p.GetNewestClusterVersion(); newest {
	case 0:
		return "-"
	case oldest:
		return fmt.Sprint(newest)
	default:
		return fmt.Sprintf("%d to %d", oldest, newest)
	}
}

func (g *clusterCommands) finishUpgrade(ctx context.Context, _ *cli.Command) error {
	a, err := call(ctx, g.conn, pb.CoordinatorServiceClient.FinishUpgrade, &pb.FinishUpgradeRequest{})
	if err != nil {
		return err
	}
	if !a.GetRaised() {
		return g.out.messagef(a,
			"nothing to do: the cluster has version %d, and no process supports a newer one\n", a.GetClusterVersion())
	}
	return g.out.messagef(a, "finished the upgrade: the cluster has version %d\n", a.GetClusterVersion())
}

// upgradeNotes describes an upgrade that is in progress.
func upgradeNotes(s *pb.GetStatusResponse) (notes []string) {
	if s.GetTargetClusterVersion() > s.GetClusterVersion() && len(s.GetNodes()) > 0 {
		// A cluster without nodes is not founded yet.
		notes = append(notes,
			fmt.Sprintf("The upgrade from cluster version %d to %d is not finished: coordinator upgrade status",
				s.GetClusterVersion(), s.GetTargetClusterVersion()))
	}
	for _, n := range s.GetNodes() {
		if n.GetVersion() != "" && n.GetVersion() != s.GetVersion() {
			notes = append(notes, fmt.Sprintf("Node %s runs %s, and this coordinator %s.",
				n.GetNode().GetNodeId(), n.GetVersion(), s.GetVersion()))
		}
	}
	return notes
}

func (g *clusterCommands) idempotencyCommand() *cli.Command {
	return &cli.Command{Name: "idempotency", Usage: "Change the store of idempotency records",
		Commands: []*cli.Command{{
			Name: "switch", Usage: "Make the store in the coordinator's idempotency block the cluster's store",
			Description: `Only a cluster that has not finished its upgrade to version 9 needs this. In any
other, change the idempotency block, and restart the coordinators.

First give every coordinator the new store as idempotency, and the old one as
previous_idempotency. After the switch, the old store is consulted for the
longer ttl of the two. The command can be repeated.

A store that has moved to another address needs no switch. One that was emptied
gets its id back from a running coordinator, or from one that starts while it is
at the address that the status shows. Otherwise use -discard-records.`,
			Flags: append(g.conn.flags(""),
				&cli.BoolFlag{
					Name:  "discard-records",
					Usage: "give up the old store's records: retries of earlier requests take effect again",
				}),
			Action: g.switchIdempotency,
		}}}
}

func (g *clusterCommands) switchIdempotency(ctx context.Context, cmd *cli.Command) error {
	a, err := call(ctx, g.conn, pb.CoordinatorServiceClient.SwitchIdempotencyStore,
		&pb.SwitchIdempotencyStoreRequest{DiscardRecords: cmd.Bool("discard-records")})
	if err != nil {
		return err
	}
	if !a.GetChanged() && a.GetStores().GetCurrent() == "" {
		return g.out.messagef(a, "Nothing to do: the storage nodes decide, so each coordinator can use any store.\n")
	}
	if !a.GetChanged() {
		return g.out.messagef(a, "Nothing to do. %s\n", describeStores(a.GetStores()))
	}
	return g.out.messagef(a, "Switched. %s\n", describeStores(a.GetStores()))
}

// describeOverlap describes a cluster that still reads the records of a previous store.
func describeOverlap(s *pb.IdempotencyStores, version coord.ClusterVersion) string {
	if version < coord.ClusterVersion9 {
		return describeStores(s)
	}
	return fmt.Sprintf("Idempotency records from before the upgrade are read from %q for about %v more.",
		s.GetPrevious(), time.Duration(s.GetRemainingSeconds())*time.Second)
}

func describeStores(s *pb.IdempotencyStores) string {
	text := fmt.Sprintf("The idempotency store is %q.", s.GetCurrent())
	if s.GetPrevious() != "" {
		text += fmt.Sprintf(" The previous store, %q, is needed for about %v more.",
			s.GetPrevious(), time.Duration(s.GetRemainingSeconds())*time.Second)
	}
	return text
}
