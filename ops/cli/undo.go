package cli

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v3"

	"github.com/pairdb/coordinator/ops/internal/backup/archive"
	"github.com/pairdb/coordinator/ops/internal/backup/objectstore"
	"github.com/pairdb/coordinator/ops/internal/backup/undo"
	"github.com/pairdb/coordinator/ops/internal/human"
	"github.com/pairdb/coordinator/ops/internal/remote"
)

// undoCommand is the command "undo".
type undoCommand struct {
	conn *connection
	out  *terminal

	opts     undo.Options
	from, to string
}

func (g *undoCommand) command() *cli.Command {
	return &cli.Command{
		Name: "undo", ArgsUsage: "s3://BUCKET/PREFIX/|DIR|FILE...", Usage: "Take back the changes between two backups",
		Description: `Stop the cause of the mistake, make a backup, and look at the plan:

  coordinator undo s3://backups/pairdb/ -tenant shop -prefix cart/ -plan \
    -from 2026-03-01T12:00:00Z -to 2026-03-01T12:20:00Z

Keys that differ between the two backups get their earlier content back, in the
live tenant. Keys that were created in between are deleted. That also reverts
good writes, unless -prefix or -keys excludes their keys.

A key that was written again after the second backup is a conflict, and stays.
With any conflict, the exit code is 1, and only -skip-conflicts writes the rest.
An undo is not atomic. If it was interrupted, run the command again.

With -json, each key gets a line, which -keys accepts. Of single files, name
both backups and all that they build on. Needs the admin role if tokens are
required.`,
		Flags: g.conn.flags("tenant",
			&cli.StringFlag{Name: "tenant", Local: true, Destination: &g.opts.Tenant, Usage: "tenant `ID`; required"},
			stringFlag(&g.from, "from", "a `TIME` before the mistake; selects the last backup up to then"),
			stringFlag(&g.to, "to", "a `TIME` after the mistake; selects the first backup from then on"),
			&cli.GenericFlag{
				Name: "prefix", Value: (*texts)(&g.opts.Prefixes),
				Usage: "undo only keys that begin with `TEXT`; can be repeated",
			},
			&cli.GenericFlag{
				Name: "keys", Value: (*texts)(&g.opts.KeyFiles),
				Usage: "undo only the keys in this `FILE` with lines of a dump or an audit log; can be repeated",
			},
			boolFlag(&g.opts.Plan, "plan", "show what would change, and change nothing"),
			boolFlag(&g.opts.SkipConflicts, "skip-conflicts", "undo the other keys although some conflict"),
			identityFlag(&g.opts.IdentityFiles),
			stringFlag(&g.opts.Cluster, "cluster", "choose among the backups of the cluster with this `ID`")),
		Action: func(ctx context.Context, cmd *cli.Command) error {
			if err := g.parse(args(cmd)); err != nil {
				return err
			}
			return g.conn.connected(g.undo)(ctx, cmd)
		},
	}
}

// parse validates the command line, and completes the options.
func (g *undoCommand) parse(paths []string) error {
	o := &g.opts
	files := slices.Concat(paths, o.KeyFiles)
	stdin := slices.Index(files, "-")
	switch location := slices.ContainsFunc(paths, objectstore.IsLocation); {
	case o.Tenant == "":
		return wrongUsage("undo needs -tenant ID")
	case g.from == "" || g.to == "":
		return wrongUsage("undo needs -from and -to: a time before the mistake, and one after it")
	case o.From.UnmarshalText([]byte(g.from)) != nil:
		return wrongUsage("-from %q is not a time with a zone, such as 2026-03-01T04:00:00Z", g.from)
	case o.To.UnmarshalText([]byte(g.to)) != nil:
		return wrongUsage("-to %q is not a time with a zone, such as 2026-03-01T04:00:00Z", g.to)
	case o.To.Before(o.From):
		return wrongUsage("-from must be before -to")
	case location && len(paths) > 1:
		return wrongUsage("a bucket or a directory must be the only argument; each file of keys needs its own -keys")
	case !location && o.Cluster != "":
		return wrongUsage("-cluster needs a bucket or a directory")
	case stdin >= 0 && slices.Contains(files[stdin+1:], "-"):
		return wrongUsage("only one FILE can be standard input")
	}

	if !strings.ContainsAny(g.from, ".,") {
		// A time in whole seconds, as the list of backups shows, covers that entire second.
		o.From = o.From.Add(time.Second - 1)
	}
	o.To = o.To.Truncate(time.Millisecond) // The moments of backups are truncated likewise.
	o.Stdin = g.out.stdin
	o.Timeout = g.conn.endpoint.Timeout
	return nil
}

func (g *undoCommand) undo(ctx context.Context, cmd *cli.Command, conn *remote.Conn) error {
	defer saveMemory()()
	if g.out.json {
		lines := json.NewEncoder(g.out.stdout)
		lines.SetEscapeHTML(false)
		g.opts.Each = func(key *undo.Decision) error { return lines.Encode(key) }
	}
	r, err := undo.Run(ctx, conn, args(cmd), g.opts, g.out)
	if err != nil {
		return err
	}
	if g.out.json {
		fmt.Fprint(g.out.stderr, g.formatCounts(r)) // Standard output has only the lines that -keys accepts.
	} else if err := g.out.print(g.formatCounts(r) + formatUndoKeys(r) + g.formatAdvice(cmd, r)); err != nil {
		return err
	}

	switch conflicts := r.Counts[undo.ActionConflict]; {
	case conflicts == 0:
		return nil
	case r.Applied:
		return fmt.Errorf("%s; the other keys are undone", human.Count(conflicts, "conflict"))
	default:
		return fmt.Errorf("%s; nothing was written", human.Count(conflicts, "conflict"))
	}
}

// formatCounts names the two moments, and counts the keys.
func (g *undoCommand) formatCounts(r *undo.Result) string {
	text := fmt.Sprintf("Changes of tenant %s\n  from the backup of %s\n  to the backup of   %s (%s later)\n\n",
		human.Text(g.opts.Tenant), archive.FormatMoment(r.From), archive.FormatMoment(r.To),
		r.To.Sub(r.From).Round(time.Second))
	count := func(n int64, what string) { text += fmt.Sprintf("%9d %s\n", n, what) }
	if r.Applied {
		count(r.Counts[undo.ActionRestore], "restored")
		count(r.Counts[undo.ActionDelete], "deleted")
	} else {
		count(r.Counts[undo.ActionRestore], "to restore")
		count(r.Counts[undo.ActionDelete], "to delete")
	}
	count(r.Counts[undo.ActionConflict], "in conflict")

	if n := r.Counts[undo.ActionNone]; n > 0 {
		count(n, "left alone: already as in the first backup")
	}
	if r.Excluded > 0 {
		count(r.Excluded, "left alone: changed, but not selected")
	}
	if r.Unchanged > 0 {
		count(r.Unchanged, "left alone: named by -keys, but the same in both backups")
	}
	return text
}

// formatUndoKeys lists the first changes of a plan, and the first conflicts.
func formatUndoKeys(r *undo.Result) (text string) {
	if !r.Applied && len(r.Examples) > 0 {
		text += "\nFor example (-json lists all keys):\n"
		for _, e := range r.Examples {
			text += fmt.Sprintf("  %s %s\n    now    %s\n    after  %s\n", e.Action, e.Label(), e.To, e.From)
		}
	}

	if len(r.Conflicts) > 0 {
		text += "\nThese keys conflict, and stay as they are:\n"
	}
	for _, c := range r.Conflicts {
		text += fmt.Sprintf("  %s: %s\n", c.Label(), c.Reason)
	}
	if more := r.Counts[undo.ActionConflict] - int64(len(r.Conflicts)); more > 0 {
		text += fmt.Sprintf("  and %d more (-json lists all keys)\n", more)
	}
	return text
}

// formatAdvice says what to do after a check.
func (g *undoCommand) formatAdvice(cmd *cli.Command, r *undo.Result) string {
	if r.Applied {
		return ""
	}
	conflicts := r.Counts[undo.ActionConflict] > 0
	var advice []string
	if conflicts {
		advice = append(advice, "If the mistake went on after the second backup, stop it, make a backup, "+
			"and give a later -to.")
	}
	if r.Counts[undo.ActionRestore]+r.Counts[undo.ActionDelete] == 0 {
		return paragraphs(append(advice, "There is nothing to write.")...)
	}
	if len(g.opts.Prefixes)+len(g.opts.KeyFiles) == 0 {
		advice = append(advice, "Without -prefix or -keys, the good writes of this period are reverted too.")
	}
	if conflicts {
		advice = append(advice, "Nothing was written. To undo only the other keys, which can leave related keys "+
			"such as indexes inconsistent:")
	} else {
		advice = append(advice, "Nothing was written. To undo these changes:")
	}

	// The exact moments select the same backups, even if another one is finished meanwhile.
	next := g.opts
	next.From = r.From
	next.To = r.To
	next.Plan = false
	next.SkipConflicts = conflicts
	return paragraphs(advice...) + "  " + next.CommandLine(args(cmd)) + connectionFlags(cmd) + "\n"
}

// connectionFlags repeats the flags with which a command has reached its cluster.
func connectionFlags(cmd *cli.Command) (text string) {
	for _, f := range cmd.Flags {
		if c, ok := f.(cli.CategorizableFlag); ok && c.GetCategory() == "Connection" && f.IsSet() {
			text += " " + human.ShellLine(fmt.Sprintf("-%s=%v", f.Names()[0], f.Get()))
		}
	}
	return text
}
