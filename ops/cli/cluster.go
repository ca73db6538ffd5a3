package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/urfave/cli/v3"

	"github.com/pairdb/coordinator/ops/internal/human"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// clusterCommands are the commands about the whole cluster: "status", "migration", "repair" and "upgrade".
type clusterCommands struct {
	conn *connection
	out  *terminal

	repairTenant, repairRange string
}

func (g *clusterCommands) statusCommand() *cli.Command {
	return &cli.Command{Name: "status", Usage: "Show the coordinator and its storage nodes", Flags: g.conn.flags(""), Action: g.showStatus}
}

func (g *clusterCommands) showStatus(ctx context.Context, _ *cli.Command) error {
	a, err := call(ctx, g.conn, pb.CoordinatorServiceClient.GetStatus, &pb.GetStatusRequest{})
	if err != nil {
		return err
	}
	all, err := call(ctx, g.conn, pb.CoordinatorServiceClient.ListCoordinators, &pb.ListCoordinatorsRequest{})
	var notes []string
	if err != nil { // The metadata store may be down, or the coordinator's release may lack ListCoordinators.
		all = &pb.ListCoordinatorsResponse{Coordinators: []*pb.CoordinatorInfo{{NodeId: a.GetNodeId(), Version: a.GetVersion(), StartedAt: a.GetStartedAt()}}}
		notes = append(notes, "There may be other coordinators: "+g.conn.endpoint.Describe(err).String())
	}
	return g.out.message(a, func(w io.Writer) error {
		coordinators := [][]string{{"COORDINATOR", "VERSION", "STARTED"}}
		for _, c := range all.GetCoordinators() {
			coordinators = append(coordinators, []string{c.GetNodeId(), c.GetVersion(), human.Time(c.GetStartedAt())})
		}
		if err := table(w, coordinators); err != nil {
			return err
		}
		if _, err := fmt.Fprintf(w, "\nAs %s sees it, with ring epoch %d and %d operations in flight:\n\n", a.GetNodeId(), a.GetEpoch(), a.GetInFlight()); err != nil {
			return err
		}
		rows := [][]string{append(nodeHeader[:len(nodeHeader):len(nodeHeader)], "UP", "LATENCY")}
		if by := milliseconds(a.GetClockCorrectionMs()); by != 0 {
			notes = append(notes, fmt.Sprintf("The clock of this coordinator differs from those of most storage nodes. It is corrected by %v.", by))
		}
		for _, s := range a.GetStores() {
			if !s.GetReachable() {
				notes = append(notes, fmt.Sprintf("%s (%s store) does not respond to this coordinator: %s", s.GetProduct(), s.GetName(), s.GetUnavailableReason()))
			}
		}
		notes = append(notes, catalogNotes(a)...)
		notes = append(notes, upgradeNotes(a)...)
		var nodes []*pb.StorageNodeInfo
		for _, n := range a.GetNodes() {
			nodes = append(nodes, n.GetNode())
			row := append(nodeRow(n.GetNode()), yesOrNo(n.GetReachable()), micros(n.GetLatencyUs()))
			row[1] = shortAddress(row[1])
			rows = append(rows, row)
			notes = append(notes, nodeNotes(n)...)
		}
		notes = append(notes, zoneNotes(nodes)...)
		if at := a.GetLastBackupAt(); at > 0 {
			notes = append(notes, fmt.Sprintf("The last backup of all tenants began %s ago, at %s.", age(at), human.Time(at)))
		}
		return errors.Join(table(w, rows), paragraphs(w, notes...))
	}, all)
}

func yesOrNo(b bool) string {
	if b {
		return "yes"
	}
	return "no"
}

// catalogNotes warns if the metadata store and the storage nodes disagree, or disagreed, about nodes or tenants.
func catalogNotes(s *pb.GetStatusResponse) (notes []string) {
	if len(s.GetNodes()) == 0 {
		notes = append(notes, "No storage node is registered. If the metadata store was lost: coordinator recover HOST:PORT...")
	}
	if reason := s.GetDivergedReason(); reason != "" {
		notes = append(notes, "Tenants and nodes cannot be changed: "+reason)
	}
	if s.GetMetadataRestorations() > 0 {
		notes = append(notes, "The metadata store had lost changes. This coordinator has restored them from the storage nodes.")
	}
	for _, id := range s.GetUnrecordedTenants() {
		notes = append(notes, fmt.Sprintf("Storage nodes hold keys of the unknown tenant %q. They are kept. To use them, or to delete them afterwards: coordinator tenant create %s", id, id))
	}
	return notes
}

// nodeNotes describes what is unusual about a storage node.
func nodeNotes(n *pb.NodeStatus) (notes []string) {
	add := func(format string, args ...any) {
		notes = append(notes, fmt.Sprintf("Node "+n.GetNode().GetNodeId()+" "+format, args...))
	}
	if !n.GetReachable() {
		add("is down: %s", n.GetUnavailableReason())
	}
	if n.GetRebuilding() {
		add("is being rebuilt, and has no vote for these keys until that ends: coordinator migration list")
	} else if share := n.GetDamagedShare(); share > 0 {
		add("has corrupt tables in %.3g %% of the ring. It is healed as soon as the other replicas can supply these keys."+
			" If they are lost for good: coordinator node add -accept-data-loss %s %s", 100*share, n.GetNode().GetNodeId(), nodeRow(n.GetNode())[1])
	}
	if at := n.GetOldestHintAt(); at > 0 {
		add("has missed %d writes, the oldest %s ago. It gets them when it is up.", n.GetHints(), age(at))
	} else if n.GetHints() > 0 {
		add("has missed %d writes. It gets them when it is up.", n.GetHints())
	}
	if n.GetDirtyRanges() > 0 {
		add("has missed writes that were not kept. %d ranges will be compared with other replicas.", n.GetDirtyRanges())
	}
	if ahead := milliseconds(n.GetClockOffsetMs()); ahead >= time.Second {
		add("has a clock that is %v ahead.", ahead.Round(time.Second))
	} else if ahead <= -time.Second {
		add("has a clock that is %v behind.", -ahead.Round(time.Second))
	}
	return notes
}

func milliseconds(n int64) time.Duration { return time.Duration(n) * time.Millisecond }

// shortAddress truncates a long host name to fit a table. The command "node list" shows the whole name.
func shortAddress(address string) string {
	const longest = len("255.255.255.255:65535")
	port := strings.LastIndexByte(address, ':')
	if len(address) <= longest || port < 0 {
		return address
	}
	tail := "…" + address[port:]
	return strings.ToValidUTF8(address[:longest+2-len(tail)], "") + tail
}

func (g *clusterCommands) migrationCommand() *cli.Command {
	return &cli.Command{Name: "migration", Usage: "Follow and cancel migrations", Commands: []*cli.Command{
		{Name: "status", ArgsUsage: "ID", Usage: "Show the progress of a migration", Flags: g.conn.flags(""), Action: g.showMigration},
		{Name: "list", Usage: "List the migrations", Flags: g.conn.flags(""), Action: g.listMigrations},
		{Name: "cancel", ArgsUsage: "ID", Usage: "Cancel a migration", Flags: g.conn.flags(""), Action: g.cancelMigration},
	}}
}

func (g *clusterCommands) showMigration(ctx context.Context, cmd *cli.Command) error {
	a, err := call(ctx, g.conn, pb.CoordinatorServiceClient.GetMigrationStatus, &pb.GetMigrationStatusRequest{MigrationId: args(cmd)[0]})
	if err != nil {
		return err
	}
	return g.out.message(a, func(w io.Writer) error {
		p := a.GetProgress()
		all := []string{
			"migration", a.GetMigrationId(), "type", a.GetType(), "of", a.GetNodeId() + a.GetTenantId(), "status", a.GetStatus(),
			"keys", fmt.Sprintf("%d of %d, %s", p.GetKeysMigrated(), p.GetTotalKeys(), percent(p.GetPercentage())),
			"started", human.Time(a.GetStartedAt()), "ends", human.Time(a.GetEstimatedCompletion()),
		}
		if a.GetErrorMessage() == "" {
			return properties(w, all...)
		}
		return errors.Join(properties(w, all...), paragraphs(w, a.GetErrorMessage()))
	})
}

func (g *clusterCommands) listMigrations(ctx context.Context, _ *cli.Command) error {
	a, err := call(ctx, g.conn, pb.CoordinatorServiceClient.ListMigrations, &pb.ListMigrationsRequest{})
	if err != nil {
		return err
	}
	return g.out.message(a, func(w io.Writer) error {
		rows := [][]string{{"MIGRATION", "CHANGE", "OF", "STATUS", "DONE", "AGE"}}
		var notes []string
		for _, m := range a.GetMigrations() {
			rows = append(rows, []string{m.GetMigrationId(), cmp.Or(changes[m.GetType()], m.GetType()), m.GetNodeId() + m.GetTenantId(), m.GetStatus(),
				percent(m.GetProgress().GetPercentage()), age(m.GetCreatedAt())})
			if m.GetErrorMessage() != "" {
				notes = append(notes, m.GetMigrationId()+": "+m.GetErrorMessage())
			}
		}
		return errors.Join(table(w, rows), paragraphs(w, notes...))
	})
}

// changes maps each type of migration to a short name for display.
var changes = map[string]string{"node_addition": "add", "node_deletion": "remove", "replication_change": "replicas", "zone_change": "zones"}

func (g *clusterCommands) cancelMigration(ctx context.Context, cmd *cli.Command) error {
	a, err := call(ctx, g.conn, pb.CoordinatorServiceClient.CancelMigration, &pb.CancelMigrationRequest{MigrationId: args(cmd)[0]})
	if err != nil {
		return err
	}
	return g.out.message(a, printf("cancelled migration %s\n", args(cmd)[0]))
}
