package cli

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v3"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/internal/human"
	"github.com/pairdb/coordinator/ops/internal/verdict"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// clusterCommands are the commands about the whole cluster, such as "status", "repair" and "upgrade".
type clusterCommands struct {
	conn *connection
	out  *terminal

	repairTenant, repairRange string
}

func (g *clusterCommands) statusCommand() *cli.Command {
	return &cli.Command{
		Name: "status", Usage: "Show whether requests work, and the storage nodes",
		Description: "Begins with the verdict: ok, degraded or failing. Exits with 1 if it is failing.",
		Flags:       g.conn.flags(""), Action: g.showStatus,
	}
}

func (g *clusterCommands) showStatus(ctx context.Context, _ *cli.Command) error {
	a, err := call(ctx, g.conn, pb.CoordinatorServiceClient.GetStatus, &pb.GetStatusRequest{})
	if err != nil {
		return err
	}
	all, err := call(ctx, g.conn, pb.CoordinatorServiceClient.ListCoordinators, &pb.ListCoordinatorsRequest{})
	var notes []string
	if err != nil { // The metadata store may be down.
		all = &pb.ListCoordinatorsResponse{
			Coordinators: []*pb.CoordinatorInfo{
				{NodeId: a.GetNodeId(), Version: a.GetVersion(), StartedAt: a.GetStartedAt()},
			},
		}
		notes = append(notes, "There may be other coordinators: "+g.conn.endpoint.Describe(err).String())
	}
	text := ""
	if !g.out.json { // Only the text needs the migrations.
		text = g.formatStatus(ctx, a, all.GetCoordinators(), notes)
	}
	err = g.out.message(a, text, all)
	if err == nil && a.GetVerdict().GetState() == verdict.Failing.String() {
		return &exit{code: ExitFailed}
	}
	return err
}

func (g *clusterCommands) formatStatus(
	ctx context.Context, a *pb.GetStatusResponse, all []*pb.CoordinatorInfo, notes []string,
) string {
	coordinators := [][]string{{"COORDINATOR", "VERSION", "STARTED"}}
	for _, c := range all {
		coordinators = append(coordinators, []string{c.GetNodeId(), c.GetVersion(), human.Time(c.GetStartedAt())})
	}
	text := formatVerdict(a.GetVerdict()) + g.out.table(coordinators)
	text += fmt.Sprintf("\nAs %s sees it, with ring epoch %d and %d operations in flight:\n\n",
		a.GetNodeId(), a.GetEpoch(), a.GetInFlight())
	rows := [][]string{append(nodeHeader(), "UP", "LATENCY")}
	if a.GetMetadataRestorations() > 0 {
		notes = append(notes,
			"The metadata store had lost changes. This coordinator has restored them from the storage nodes.")
	}
	notes = append(notes, upgradeNotes(a)...)
	if stores := a.GetIdempotency(); stores.GetPrevious() != "" {
		notes = append(notes, describeOverlap(stores, coord.ClusterVersion(a.GetClusterVersion())))
	}
	var nodes []*pb.StorageNodeInfo
	for _, n := range a.GetNodes() {
		nodes = append(nodes, n.GetNode())
		row := append(nodeRow(n.GetNode()), yesOrNo(n.GetReachable()), micros(n.GetLatencyUs()))
		row[1] = shortAddress(row[1])
		rows = append(rows, row)
		notes = append(notes, backlogNotes(n)...)
	}
	if hasGroups(nodes) { // The group replaces the column VNODES, because the table must fit the screen.
		column := slices.Index(rows[0], "VNODES")
		rows[0][column] = "GROUP"
		for i, n := range nodes {
			rows[i+1][column] = cmp.Or(n.GetGroup(), "-")
		}
	}
	notes = slices.Concat(notes, g.transitionNotes(ctx, nodes), zoneNotes(nodes))
	if at := a.GetLastBackupAt(); at > 0 {
		notes = append(notes, fmt.Sprintf("The last backup of all tenants began %s ago, at %s.",
			age(at), human.Time(at)))
	}
	if at := a.GetErasedBefore(); at > 0 {
		notes = append(notes, fmt.Sprintf("Values deleted before %s are erased from all nodes.", human.Time(at)))
	}
	return text + g.out.table(rows) + paragraphs(notes...)
}

// transitionNotes describes the migration of each storage node that joins or leaves.
func (g *clusterCommands) transitionNotes(ctx context.Context, nodes []*pb.StorageNodeInfo) (notes []string) {
	moving := map[string]string{}
	for _, n := range nodes {
		if word := transitions[n.GetStatus()]; word != "" {
			moving[n.GetNodeId()] = word
		}
	}
	if len(moving) == 0 {
		return nil
	}
	a, err := call(ctx, g.conn, pb.CoordinatorServiceClient.ListMigrations, &pb.ListMigrationsRequest{})
	if err != nil {
		return []string{"The migrations are unknown: " + g.conn.endpoint.Describe(err).String()}
	}
	for _, m := range a.GetMigrations() {
		word := moving[m.GetNodeId()]
		p := m.GetProgress()
		subject := fmt.Sprintf("Node %s is %s: %s", m.GetNodeId(), word, m.GetMigrationId())
		switch {
		case word == "":
		case m.GetStatus() == string(coord.MigrationPending):
			notes = append(notes, subject+" has not begun yet.")
		case m.GetStatus() == string(coord.MigrationInProgress):
			notes = append(notes, fmt.Sprintf("%s has moved %d of about %d keys.",
				subject, p.GetKeysMigrated(), p.GetTotalKeys()))
		}
	}
	return notes
}

// formatVerdict returns each finding with its consequence and its remedy, and then an empty line.
func formatVerdict(v *pb.Verdict) string {
	const indent = "  "
	var b strings.Builder
	for i, f := range v.GetFindings() {
		what := f.GetWhat()
		if i == 0 {
			what = strings.ToUpper(v.GetState()) + ": " + what
		}
		// The remedy has shell commands in backquotes.
		// Their spaces become non-breaking, so that a command can be copied whole.
		do := strings.Split(human.OneLine(f.GetDo()), "`")
		for i := 1; i < len(do); i += 2 {
			do[i] = strings.ReplaceAll(do[i], " ", glue)
		}
		// A sentence that follows a command begins a new line, or it would look like further arguments.
		for i := 2; i < len(do); i += 2 {
			if sentence, follows := strings.CutPrefix(do[i], " "); follows {
				do[i] = "\n" + sentence
			}
		}
		text := strings.TrimSpace(what + "\n" + f.GetMeans() + "\n" + strings.Join(do, ""))
		text = wrap(text, human.ScreenWidth-uint(len(indent)))
		b.WriteString(strings.ReplaceAll(text, "\n", "\n"+indent) + "\n")
	}
	return b.String() + "\n"
}

// backlogNotes describes the writes that a storage node has missed.
func backlogNotes(n *pb.NodeStatus) (notes []string) {
	add := func(format string, args ...any) {
		notes = append(notes, fmt.Sprintf("Node "+n.GetNode().GetNodeId()+" "+format, args...))
	}
	if at := n.GetOldestHintAt(); at > 0 {
		add("has missed %s, the oldest %s ago. It gets them when it is up.",
			human.Count(n.GetHints(), "write"), age(at))
	} else if n.GetHints() > 0 {
		add("has missed %s. It gets them when it is up.", human.Count(n.GetHints(), "write"))
	}
	if ranges := int64(n.GetDirtyRanges()); ranges > 0 {
		add("may lack writes in %s. It gets them from the other replicas.", human.Count(ranges, "range"))
	}
	return notes
}

func yesOrNo(b bool) string {
	if b {
		return "yes"
	}
	return "no"
}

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
		{
			Name: "status", ArgsUsage: "ID", Usage: "Show the progress of a migration",
			Flags: g.conn.flags(""), Action: g.showMigration,
		},
		{Name: "list", Usage: "List the migrations", Flags: g.conn.flags(""), Action: g.listMigrations},
		{
			Name: "cancel", ArgsUsage: "ID", Usage: "Cancel a migration",
			Flags: g.conn.flags(""), Action: g.cancelMigration,
		},
	}}
}

func (g *clusterCommands) showMigration(ctx context.Context, cmd *cli.Command) error {
	a, err := call(ctx, g.conn, pb.CoordinatorServiceClient.GetMigrationStatus,
		&pb.GetMigrationStatusRequest{MigrationId: args(cmd)[0]})
	if err != nil {
		return err
	}
	p := a.GetProgress()
	text := g.out.properties(
		"migration", a.GetMigrationId(), "type", a.GetType(), "of",
		a.GetNodeId()+a.GetTenantId(), "status", a.GetStatus(),
		"keys", fmt.Sprintf("%d of %d, %s", p.GetKeysMigrated(), p.GetTotalKeys(), percent(p.GetPercentage())),
		"started", human.Time(a.GetStartedAt()), "ends", human.Time(a.GetEstimatedCompletion()),
	)
	if a.GetErrorMessage() != "" {
		text += paragraphs(a.GetErrorMessage())
	}
	return g.out.message(a, text)
}

func (g *clusterCommands) listMigrations(ctx context.Context, _ *cli.Command) error {
	a, err := call(ctx, g.conn, pb.CoordinatorServiceClient.ListMigrations, &pb.ListMigrationsRequest{})
	if err != nil {
		return err
	}
	rows := [][]string{{"MIGRATION", "CHANGE", "OF", "STATUS", "DONE", "AGE"}}
	var notes []string
	for _, m := range a.GetMigrations() {
		rows = append(rows, []string{m.GetMigrationId(), cmp.Or(changes[m.GetType()], m.GetType()),
			m.GetNodeId() + m.GetTenantId(), m.GetStatus(),
			percent(m.GetProgress().GetPercentage()), age(m.GetCreatedAt())})
		if m.GetErrorMessage() != "" {
			notes = append(notes, m.GetMigrationId()+": "+m.GetErrorMessage())
		}
	}
	return g.out.message(a, g.out.table(rows)+paragraphs(notes...))
}

// changes maps each type of migration to a short name for display.
var changes = map[string]string{
	"node_addition": "add", "node_deletion": "remove", "replication_change": "replicas",
	"zone_change": "zones/groups",
}

func (g *clusterCommands) cancelMigration(ctx context.Context, cmd *cli.Command) error {
	a, err := call(ctx, g.conn, pb.CoordinatorServiceClient.CancelMigration,
		&pb.CancelMigrationRequest{MigrationId: args(cmd)[0]})
	if err != nil {
		return err
	}
	return g.out.messagef(a, "cancelled migration %s\n", args(cmd)[0])
}
