package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/urfave/cli/v3"

	"github.com/pairdb/coordinator/ops/internal/human"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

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

// changes are short names of the types of migrations.
var changes = map[string]string{"node_addition": "add", "node_deletion": "remove", "replication_change": "replicas", "zone_change": "zones"}

func (g *clusterCommands) cancelMigration(ctx context.Context, cmd *cli.Command) error {
	a, err := call(ctx, g.conn, pb.CoordinatorServiceClient.CancelMigration, &pb.CancelMigrationRequest{MigrationId: args(cmd)[0]})
	if err != nil {
		return err
	}
	return g.out.message(a, printf("cancelled migration %s\n", args(cmd)[0]))
}
