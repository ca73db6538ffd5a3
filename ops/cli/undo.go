package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v3"

	"github.com/pairdb/coordinator/ops/internal/backup/objectstore"
	"github.com/pairdb/coordinator/ops/internal/backup/undo"
	"github.com/pairdb/coordinator/ops/internal/human"
	"github.com/pairdb/coordinator/ops/internal/remote"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// undoCommand is the command "undo".
type undoCommand struct {
	conn *connection
	out  *terminal

	opts     undo.Options
	from, to string
	issuer   string
}

func (g *undoCommand) command() *cli.Command {
	return &cli.Command{
		Name: "undo", ArgsUsage: "s3://BUCKET/PREFIX/|DIR|FILE...", Usage: "Take back the changes between two backups",
		Description: `Stop the cause of the mistake, make a backup, and look at the plan:

  coordinator undo s3://backups/pairdb/ -subject deploy-42 -plan \
    -log audit-1.jsonl -log audit-2.jsonl \
    -from 2026-03-01T12:00:00Z -to 2026-03-01T12:20:00Z

With -subject, each key returns to its last version before that token's first
write, in every tenant in which the token wrote. That needs the whole logs of
writes of all coordinators. A key is a conflict if no backup holds that version,
or if somebody else wrote it afterwards.

Without -subject, all keys of -tenant that differ between the two backups get
their earlier content back, and those created in between are deleted. That also
reverts good writes, unless -prefix or -keys excludes their keys. If a key may
have been written between a backup and -from or -to, it only shows the plan.

A key that was written again after the second backup is a conflict too, even if
it has its earlier content, unless no other key needs a write. With any
conflict, the exit code is 1, and only -skip-conflicts writes the tenant's other
keys. With -subject, those whose transaction has a conflict are marked.

An undo of up to 2,500 keys is one transaction. A larger one closes the tenant
until it is done. If it was interrupted, run the command again.

With -json, each key gets a line, which -keys accepts. That of a conflict has
the current value and the last good one. Of single files, name both backups, all
that they build on, and those in between. Needs the admin role if tokens are
required.

A tenant that was created after the first backup counts as empty there. If a
restore has filled it, or a former tenant had its id, give it a later -from. For
tokens without an issuer, give -issuer ''. -keys ignores the lines of other
tenants, and those of keys that an earlier undo has left alone.`,
		Flags: g.conn.flags("tenant",
			&cli.StringFlag{
				Name: "tenant", Local: true, Destination: &g.opts.Tenant,
				Usage: "tenant `ID`; required without -subject",
			},
			stringFlag(&g.from, "from", "a `TIME` before the mistake; selects the last backup up to then"),
			stringFlag(&g.to, "to", "a `TIME` after the mistake; selects the first backup from then on"),
			&cli.GenericFlag{
				Name: "prefix", Value: (*texts)(&g.opts.Prefixes),
				Usage: "undo only keys that begin with `TEXT`; can be repeated",
			},
			&cli.GenericFlag{
				Name: "keys", Value: (*texts)(&g.opts.KeyFiles),
				Usage: "undo only the keys in this `FILE` with lines of a dump or an undo; can be repeated",
			},
			stringFlag(&g.opts.Subject, "subject", "undo only the writes of the tokens with this subject `NAME`"),
			stringFlag(&g.issuer, "issuer", "the issuer `NAME` of those tokens, if several have the subject"),
			&cli.GenericFlag{
				Name: "log", Value: (*texts)(&g.opts.Logs),
				Usage: "a `FILE` with a coordinator's log of writes, for -subject; can be repeated",
			},
			boolFlag(&g.opts.AcceptHoles, "accept-gaps", "proceed although the logs lack lines of the period"),
			boolFlag(&g.opts.Plan, "plan", "show what would change, and change nothing"),
			boolFlag(&g.opts.SkipConflicts, "skip-conflicts", "undo the other keys although some conflict"),
			identityFlag(&g.opts.IdentityFiles),
			stringFlag(&g.opts.Cluster, "cluster", "use the backups of the cluster with this `ID`")),
		Action: func(ctx context.Context, cmd *cli.Command) error {
			if cmd.IsSet("issuer") {
				g.opts.Issuer = &g.issuer
			}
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
	files := slices.Concat(paths, o.KeyFiles, o.Logs)
	stdin := slices.Index(files, "-")
	switch location := slices.ContainsFunc(paths, objectstore.IsLocation); {
	case o.Subject == "" && (len(o.Logs) > 0 || o.Issuer != nil || o.AcceptHoles):
		return wrongUsage("-log, -issuer and -accept-gaps need -subject NAME")
	case o.Subject != "" && len(o.Logs) == 0:
		return wrongUsage("-subject needs the log of writes of each coordinator: -log FILE")
	case o.Tenant == "" && o.Subject == "":
		return wrongUsage("undo needs -tenant ID, or -subject NAME")
	case o.Tenant == "" && len(o.KeyFiles) > 0:
		return wrongUsage("-keys needs -tenant ID")
	case g.from == "" || g.to == "":
		return wrongUsage("undo needs -from and -to: a time before the mistake, and one after it")
	case o.From.UnmarshalText([]byte(g.from)) != nil:
		return wrongUsage("-from %q is not a time with a zone, such as 2026-03-01T04:00:00Z", g.from)
	case o.To.UnmarshalText([]byte(g.to)) != nil:
		return wrongUsage("-to %q is not a time with a zone, such as 2026-03-01T04:00:00Z", g.to)
	case o.To.Before(o.From):
		return wrongUsage("-from must be before -to")
	case location && len(paths) > 1:
		return wrongUsage("a bucket or a directory must be the only argument; each file needs its own -keys or -log")
	case stdin >= 0 && slices.Contains(files[stdin+1:], "-"):
		return wrongUsage("only one FILE can be standard input")
	}

	// A time in whole seconds, as the list of backups shows, covers that entire second.
	o.Start = o.From
	o.End = o.To
	if !strings.ContainsAny(g.from, ".,") {
		o.From = o.From.Add(time.Second - 1)
	}
	if !strings.ContainsAny(g.to, ".,") {
		o.End = o.End.Add(time.Second - 1)
	}
	o.To = o.To.Truncate(time.Millisecond) // The moments of backups are truncated likewise.
	o.Stdin = g.out.stdin
	o.Timeout = g.conn.endpoint.Timeout
	return nil
}

// coordinatorsSince counts the coordinators that run since a time or longer. The count is a lower bound for those of
// that time, so it is 0 while the metadata store cannot tell.
func coordinatorsSince(ctx context.Context, conn *remote.Conn, since time.Time) (count int) {
	list, _ := remote.Call(ctx, conn, conn.ListCoordinators, &pb.ListCoordinatorsRequest{})
	for _, c := range list.GetCoordinators() {
		if c.GetStartedAt() < since.Unix() {
			count++
		}
	}
	return count
}

func (g *undoCommand) undo(ctx context.Context, cmd *cli.Command, conn *remote.Conn) error {
	defer saveMemory()()
	if g.out.json {
		lines := json.NewEncoder(g.out.stdout)
		lines.SetEscapeHTML(false)
		g.opts.Each = func(key *undo.Decision) error { return lines.Encode(key) }
	}
	if g.opts.Subject != "" {
		g.opts.Coordinators = coordinatorsSince(ctx, conn, g.opts.End)
	}
	r, err := undo.Run(ctx, conn, args(cmd), g.opts, g.out)
	if err != nil {
		return err
	}

	var text strings.Builder
	for i, t := range r.Tenants {
		if i > 0 {
			text.WriteString("\n")
		}
		text.WriteString(g.formatCounts(r, t))
		if !g.out.json {
			text.WriteString(formatUndoKeys(t))
		}
		text.WriteString(g.formatTornCounts(t))
	}
	text.WriteString(paragraphs(g.warnings(r)...))
	if g.out.json {
		// Standard output has only the lines that -keys accepts.
		fmt.Fprint(g.out.stderr, human.Printable(text.String()))
	} else if err := g.out.print(text.String() + g.formatAdvice(cmd, r)); err != nil {
		return err
	}
	return g.failure(r)
}

// failure returns an error if any tenant has failed, or has a conflict.
func (g *undoCommand) failure(r *undo.Report) error {
	var problems []string
	for _, t := range r.Tenants {
		conflicts := human.Count(t.Counts[undo.ActionConflict], "conflict")
		var problem string
		switch {
		case t.Err != nil:
			problem = "failed"
		case t.Outside > 0 && !g.opts.Plan:
			problem = "-from and -to are not the times of the two backups; nothing was written"
		case t.Counts[undo.ActionConflict] == 0:
			continue
		case t.Applied:
			problem = conflicts + "; the other keys are undone"
		default:
			problem = conflicts + "; nothing was written"
		}
		if g.opts.Tenant != "" {
			return errors.New(problem)
		}
		problems = append(problems, fmt.Sprintf("%s (%s)", human.Text(t.Tenant), problem))
	}

	if len(problems) == 0 {
		return nil
	}
	return fmt.Errorf("problems in %d of %s: %s",
		len(problems), human.Count(int64(len(r.Tenants)), "tenant"), human.Abridge(problems, ", "))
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
