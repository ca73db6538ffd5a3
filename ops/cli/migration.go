package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"

	"github.com/urfave/cli/v3"

	"github.com/pairdb/coordinator/ops/internal/human"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

func (in *invocation) migrationCommands() *cli.Command {
	return &cli.Command{Name: "migration", Usage: "Follow and cancel migrations", Commands: []*cli.Command{
		{Name: "status", ArgsUsage: "ID", Usage: "Show the progress of a migration", Flags: in.flags(""), Action: in.does(showMigration)},
		{Name: "list", Usage: "List the migrations", Flags: in.flags(""), Action: in.does(listMigrations)},
		{Name: "cancel", ArgsUsage: "ID", Usage: "Cancel a migration", Flags: in.flags(""), Action: in.does(cancelMigration)},
	}}
}

func showMigration(ctx context.Context, in *invocation) error {
	a, err := call(ctx, in, pb.CoordinatorServiceClient.GetMigrationStatus, &pb.GetMigrationStatusRequest{MigrationId: in.args[0]})
	if err != nil {
		return err
	}
	return in.output(a, func(w io.Writer) error {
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

func listMigrations(ctx context.Context, in *invocation) error {
	a, err := call(ctx, in, pb.CoordinatorServiceClient.ListMigrations, &pb.ListMigrationsRequest{})
	if err != nil {
		return err
	}
	return in.output(a, func(w io.Writer) error {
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

func cancelMigration(ctx context.Context, in *invocation) error {
	a, err := call(ctx, in, pb.CoordinatorServiceClient.CancelMigration, &pb.CancelMigrationRequest{MigrationId: in.args[0]})
	if err != nil {
		return err
	}
	return in.output(a, printf("cancelled migration %s\n", in.args[0]))
}

// showPlan prints which data a change of members would move.
func showPlan(ctx context.Context, in *invocation, req *pb.PlanNodeChangeRequest) error {
	a, err := call(ctx, in, pb.CoordinatorServiceClient.PlanNodeChange, req)
	if err != nil {
		return err
	}
	return in.output(a, func(w io.Writer) error {
		if _, err := fmt.Fprintf(w, "%d ranges would move; %d keys (%s) would be copied\n\n", a.GetRanges(), a.GetKeys(), human.Size(a.GetBytes())); err != nil {
			return err
		}
		moves := [][]string{{"FROM", "TO", "RANGES", "KEYS", "BYTES"}}
		for _, m := range a.GetMoves() {
			moves = append(moves, []string{m.GetFromNodeId(), m.GetToNodeId(), strconv.FormatInt(m.GetRanges(), 10),
				strconv.FormatInt(m.GetKeys(), 10), human.Size(m.GetBytes())})
		}
		if len(moves) > 1 {
			if err := table(w, moves); err != nil {
				return err
			}
			if _, err := fmt.Fprintln(w); err != nil {
				return err
			}
		}
		nodes := [][]string{{"NODE", "KEYS BEFORE", "AFTER", "SHARE BEFORE", "AFTER"}}
		for _, n := range a.GetNodes() {
			nodes = append(nodes, []string{n.GetNodeId(), strconv.FormatInt(n.GetKeysBefore(), 10), strconv.FormatInt(n.GetKeysAfter(), 10),
				percent(float32(100 * n.GetShareBefore())), percent(float32(100 * n.GetShareAfter()))})
		}
		return table(w, nodes)
	})
}
