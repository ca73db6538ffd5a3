package cli

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/urfave/cli/v3"

	"github.com/pairdb/coordinator/ops/internal/backup"
	"github.com/pairdb/coordinator/ops/internal/human"
	"github.com/pairdb/coordinator/ops/internal/remote"
)

func (in *invocation) backupCommand() *cli.Command {
	var opts backup.Options
	var out string
	return &cli.Command{
		Name: "backup", Usage: "Write the data of tenants to a file, including versions",
		Description: `Contains all tenants unless -tenant names one, with their settings, deleted keys
and expiry times. A backup is not a snapshot: each key is read from a quorum at
some time during the backup. The file is named FILE.partial until it is
complete. If a backup was interrupted, run the command again to continue it; six
hours after its beginning, it starts again instead. Needs the admin role if
tokens are required. The command restore reads the file.

With -since, the backup is incremental: it contains only what has changed since
the backup in another file began, full or incremental. A restore needs both. If
that backup is too old, or storage nodes were added or removed since, the
command says so and makes a full backup.

  coordinator backup -out tuesday.backup -since monday.backup

With -out -, the backup is written to standard output, and cannot be continued:

  coordinator backup -out - | zstd > all.backup.zst

If too many storage nodes are lost for a quorum, -accept-data-loss saves what
the others have. The file says so, and the next backup must be a full one.`,
		Flags: in.flags("", onlyTenant(&opts.Tenant), &cli.StringFlag{Name: "out", Destination: &out, Usage: "`FILE` to write, which must not exist, or -"},
			&cli.StringFlag{Name: "since", Destination: &opts.Since, Usage: "write only what has changed since the backup in `FILE`"}, salvageFlag(&opts.AcceptDataLoss)),
		Action: in.does(func(ctx context.Context, in *invocation) error {
			if out == "" {
				return wrongUsage("backup needs -out FILE")
			}
			if opts.AcceptDataLoss && opts.Since != "" {
				return wrongUsage("a backup with -accept-data-loss cannot be incremental: leave out -since")
			}
			opts.Stdin = in.Stdin
			return in.withConn(ctx, func(ctx context.Context, conn *remote.Conn) error { return in.backUp(ctx, conn, out, opts) })
		}),
	}
}

func salvageFlag(accept *bool) cli.Flag {
	return &cli.BoolFlag{Name: "accept-data-loss", Destination: accept, Usage: "read without a quorum, from whichever replicas respond"}
}

func (in *invocation) backUp(ctx context.Context, conn *remote.Conn, out string, opts backup.Options) (err error) {
	var r *backup.Result
	if out == "-" {
		r, err = backup.WriteStream(ctx, conn, in.Stdout, opts, in.reporter())
		in.Stdout = in.Stderr // the result must not become part of the backup
	} else {
		r, err = backup.WriteFile(ctx, conn, out, opts, in.reporter())
	}
	if err != nil {
		return err
	}
	if r.DataLoss {
		fmt.Fprintf(in.Stderr, "warning: the backup was %s\n", r.MissingNodes.Warning())
	}
	since := ""
	if r.Incremental {
		since = ", changed since " + human.Time(r.Since)
	}
	return in.outputObject(r, printf("backed up %s of %s, %s%s, to %s\n",
		human.Count(r.Versions, "version"), human.Count(int64(r.Tenants), "tenant"), human.Size(r.Bytes), since, r.File))
}

func (in *invocation) restoreCommand() *cli.Command {
	var opts backup.RestoreOptions
	var check bool
	return &cli.Command{
		Name: "restore", ArgsUsage: "FILE...", Usage: "Restore a backup",
		Description: `Checks the whole file before it changes anything. FILE can be - for standard
input, which is first copied to a temporary file. Restores all tenants in the
file unless -tenant names one, and creates missing tenants with their
replication factor and limits. Needs the admin role if tokens are required.

For an incremental backup, name the full one and all incremental ones up to it,
oldest first. The result is the state of the last one:

  coordinator restore full.backup monday.backup tuesday.backup

Without -as-new, restore rebuilds lost data: each version is written to a quorum
of its replicas, and a newer version is never replaced.

With -as-new, restore undoes a mistake: keys that were deleted or changed since
the backup get their old values back, as new versions. Keys that were created
since the backup stay, and values that have expired are skipped. Use -plan
first, which shows what would change:

  coordinator restore -as-new -tenant shop -prefix cart/ -plan FILE

With -deleted, keys that exist now are left alone, whatever their value is.

If a restore was interrupted, run the command again to continue it.`,
		Flags: in.flags("", onlyTenant(&opts.Tenant),
			&cli.GenericFlag{Name: "prefix", Value: (*texts)(&opts.Prefixes), Usage: "restore only keys that begin with `TEXT`; can be repeated"},
			&cli.BoolFlag{Name: "as-new", Destination: &opts.AsNew, Usage: "write old values as new versions, which replace newer ones"},
			&cli.BoolFlag{Name: "plan", Destination: &opts.Plan, Usage: "with -as-new: show what would change, and change nothing"},
			&cli.BoolFlag{Name: "deleted", Destination: &opts.Deleted, Usage: "with -as-new: restore only keys that do not exist now"},
			&cli.BoolFlag{Name: "create", Destination: &opts.Create, Value: true, Usage: "create tenants that do not exist, which is the default; -create=false: fail instead"},
			&cli.BoolFlag{Name: "check", Destination: &check, Usage: "check the files and describe their contents, without a coordinator"}),
		Action: in.does(func(ctx context.Context, in *invocation) error {
			if opts.Plan && !opts.AsNew {
				return wrongUsage("-plan needs -as-new: without it, newer versions are never replaced")
			}
			if opts.Deleted && !opts.AsNew {
				return wrongUsage("-deleted needs -as-new: without it, deleted keys stay deleted")
			}
			if i := slices.Index(in.args, "-"); i >= 0 && slices.Contains(in.args[i+1:], "-") {
				return wrongUsage("only one FILE can be standard input")
			}
			opts.Stdin = in.Stdin
			if check {
				return in.checkBackups(ctx, opts)
			}
			return in.withConn(ctx, func(ctx context.Context, conn *remote.Conn) error { return in.restore(ctx, conn, opts) })
		}),
	}
}

func (in *invocation) checkBackups(ctx context.Context, opts backup.RestoreOptions) error {
	files, err := backup.Check(ctx, in.args, opts, in.reporter())
	if err != nil {
		return err
	}
	for _, file := range files {
		if err := in.outputObject(file, func(w io.Writer) error { return printCheck(w, file) }); err != nil {
			return err
		}
	}
	return nil
}

func (in *invocation) restore(ctx context.Context, conn *remote.Conn, opts backup.RestoreOptions) error {
	result, err := backup.Restore(ctx, conn, in.args, opts, in.reporter())
	if err != nil {
		return err
	}
	replace := ""
	if !opts.AsNew {
		opts.AsNew, opts.Plan = true, true
		replace = opts.CommandLine(in.args)
	}
	return in.outputObject(result, func(w io.Writer) error { return printRestore(w, result, replace) })
}

// texts is the value of a flag that can be repeated.
type texts []string

func (t *texts) Set(text string) error { *t = append(*t, text); return nil }

func (t *texts) String() string { return strings.Join(*t, " ") }

func (t *texts) Get() any { return []string(*t) }

// printRestore prints the result of a restore. The command replace shows how -as-new would
// replace newer values; it is empty with -as-new.
func printRestore(w io.Writer, r *backup.RestoreResult, replace string) error {
	done, newer := "written", "kept because they are newer"
	if r.Plan {
		done = "would be written"
	}
	if replace == "" {
		newer = "kept because they exist with another value"
	}
	what := fmt.Sprintf("%s of %s: %d %s", human.Count(r.Versions, "version"), human.Count(int64(r.Tenants), "tenant"), r.Written, done)
	for _, part := range []struct {
		n    int64
		text string
	}{
		{r.Newer, newer},
		{r.Kept - r.Newer, "already there"},
		{r.Skipped, "skipped because they were deleted or have expired"},
	} {
		if part.n > 0 {
			what += fmt.Sprintf(", %d %s", part.n, part.text)
		}
	}
	if r.Newer > 0 && replace != "" {
		what += "\n-as-new replaces newer values with those of the backup. To see what would change:\n  " + replace
	}
	for i := range r.Changes {
		what += formatChange(&r.Changes[i])
	}
	if more := r.Written - int64(len(r.Changes)); r.Plan && more > 0 {
		what += fmt.Sprintf("\n  and %d more", more)
	}
	_, err := fmt.Fprintln(w, what)
	return err
}

func formatChange(c *backup.Change) string {
	text := fmt.Sprintf("\n  %s %s: %s", c.Tenant, c.Key, c.Now)
	if c.Value != "" {
		text += "\n    now    " + c.Value
	}
	return text + "\n    backup " + c.Backup
}

// printCheck prints what a backup file contains.
func printCheck(w io.Writer, c backup.CheckResult) error {
	what := "\nof cluster " + c.Cluster
	if c.Previous != nil {
		what += "\nit continues the backup of " + human.Time(c.Previous.CreatedAt)
	}
	state := "complete"
	if c.DataLoss {
		state, what = "undamaged", what+"\nit was "+remote.DataLoss
	}
	if _, err := fmt.Fprintf(w, "%s is %s: %s of %s, %s\nbacked up at %s by coordinator %s from %s%s\n\n",
		c.Path, state, human.Count(c.Versions, "version"), human.Count(int64(len(c.Tenants)), "tenant"), human.Size(c.Bytes), human.Time(c.CreatedAt), c.Version,
		human.Count(int64(len(c.Nodes)), "storage node"), what); err != nil || len(c.Tenants) == 0 {
		return err
	}
	rows := [][]string{{"TENANT", "VERSIONS", "SIZE"}}
	var gone []string
	for _, t := range c.Totals {
		rows = append(rows, []string{t.ID, fmt.Sprint(t.Versions), human.Size(t.Bytes)})
		if t.Gone {
			gone = append(gone, t.ID)
		}
	}
	if err := table(w, rows); err != nil || len(gone) == 0 {
		return err
	}
	return paragraphs(w, "Deleted during the backup, and not restored: "+human.Enumerate("and", gone...))
}
