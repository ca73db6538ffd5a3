package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/urfave/cli/v3"

	"github.com/pairdb/coordinator/ops/internal/backup/archive"
	"github.com/pairdb/coordinator/ops/internal/backup/continuous"
	"github.com/pairdb/coordinator/ops/internal/backup/objectstore"
	"github.com/pairdb/coordinator/ops/internal/backup/restore"
	"github.com/pairdb/coordinator/ops/internal/backup/take"
	"github.com/pairdb/coordinator/ops/internal/human"
	"github.com/pairdb/coordinator/ops/internal/remote"
	"github.com/pairdb/coordinator/ops/internal/service"
	"github.com/pairdb/coordinator/rpc/entry/check"
)

// backupCommands are the commands "backup" and "restore".
type backupCommands struct {
	conn *connection
	out  *terminal

	saving    take.Options
	policy    archive.Policy
	every     period
	place     string // place is the file, directory or bucket for the backup, or "-" for standard output.
	restoring restore.Options
	at        string
	check     bool
}

func (g *backupCommands) backupCommand() *cli.Command {
	return &cli.Command{
		Name: "backup", Usage: "Back up tenants to a bucket, a directory or a file",
		UsageText: "coordinator backup -out s3://BUCKET/PREFIX/|DIR/|FILE [flags]",
		Description: `Contains all tenants unless -tenant names one, with their settings, deleted keys
and expiry times. A backup is the cluster at one moment, for which writes wait
about a round trip. If a tenant cannot be read, the others are backed up, and
the exit code is 1. Needs the admin role if tokens are required.

A bucket or a directory gets a full backup or the next incremental one, as
needed. The command reads it back before it counts. S3's credentials, region
and endpoint come from the usual AWS_* variables.

  coordinator backup -out s3://backups/pairdb/ -keep 30d -recipient age1...

With -every, the command keeps making backups until it is stopped, also through
outages. Hourly and daily backups stay as -keep says, and those in between for
three days:

  coordinator backup -out s3://backups/pairdb/ -every 1m -keep 30d

A file is named FILE.partial until it is complete. With -since, it contains only
what has changed since the backup in another file, if that is possible. With
-out -, the backup is written to standard output.

If too many storage nodes are lost for a quorum, -accept-data-loss saves what
the others have in a file.

A single backup can go into the bucket of a running job, with that job's -keep
and -recipient. A backup to standard output is not read back, is not begun again
after SNAPSHOT_LOST, and does not count for the alerts. One backup in a bucket
can hold 2 TiB. At most four run at once, and another waits for up to -timeout.
A tenant whose restore is unfinished counts as failed. Any other closed tenant
is backed up, and is closed after a restore.`,
		Commands: []*cli.Command{g.listCommand()},
		Flags: g.conn.flags("tenant", onlyTenant(&g.saving.Tenant),
			&cli.StringFlag{
				Name: "out", Local: true, Destination: &g.place,
				Usage: "`PLACE`: s3://BUCKET/PREFIX/, DIR/, a file that does not exist, or -",
			},
			&cli.GenericFlag{
				Name: "every", Local: true, Value: &g.every, HideDefault: true,
				Usage: "keep running, and make a backup each `TIME`, at least 1m; needs -keep",
			},
			&cli.GenericFlag{
				Name: "keep", Local: true, Value: (*retention)(&g.policy.Keep), HideDefault: true,
				Usage: "remove chains whose last backup is older than this `TIME`, such as 36h or 30d; " +
					"never the last chain",
			},
			&cli.GenericFlag{
				Name: "recipient", Local: true, Value: (*texts)(&g.policy.Recipients),
				Usage: "encrypt for this public `KEY` of age or SSH; can be repeated, or several with commas between",
			},
			&cli.BoolFlag{
				Name: "full", Local: true, Destination: &g.policy.Full, Usage: "begin a new chain with a full backup",
			},
			&cli.StringFlag{
				Name: "since", Local: true, Destination: &g.saving.Since,
				Usage: "write only what has changed since the backup in `FILE`",
			}, salvageFlag(&g.saving.AcceptDataLoss)),
		Action: func(ctx context.Context, cmd *cli.Command) error {
			switch location := objectstore.IsLocation(g.place); {
			case g.place == "":
				return wrongUsage("backup needs -out FILE, -out DIR/ or -out s3://BUCKET/PREFIX/")
			case g.saving.AcceptDataLoss && g.saving.Since != "":
				return wrongUsage("a backup with -accept-data-loss cannot be incremental: leave out -since")
			case location && g.saving.Since != "":
				return wrongUsage("a bucket or a directory knows its previous backup: leave out -since")
			case location && g.saving.AcceptDataLoss:
				return wrongUsage("a backup with -accept-data-loss must not hide the complete ones: write it to a file")
			case !location && g.every > 0:
				return wrongUsage("-every needs -out DIR/ or -out s3://BUCKET/PREFIX/")
			case !location && (g.policy.Keep > 0 || g.policy.Full || len(g.policy.Recipients) > 0):
				return wrongUsage("-keep, -recipient and -full need -out DIR/ or -out s3://BUCKET/PREFIX/")
			}
			if err := g.policy.Check(); err != nil {
				return wrongUsage("-recipient: %w", err)
			}
			if g.every > 0 {
				if err := g.conn.queueOutput(); err != nil {
					return err
				}
				return g.conn.connected(g.backUpContinuously)(ctx, cmd)
			}
			g.saving.Stdin = g.out.stdin
			return g.conn.connected(g.backUp)(ctx, cmd)
		},
	}
}

func (g *backupCommands) listCommand() *cli.Command {
	return &cli.Command{
		Name: "list", ArgsUsage: "s3://BUCKET/PREFIX/|DIR", Usage: "List the backups that can be restored",
		Description: `Needs neither a coordinator nor an identity. TIME is the moment of a backup, as
restore -at wants it. The command notices missing and truncated objects;
restore -check reads every byte.

A backup is marked as misdated if a later one has an earlier time, because a
clock was wrong. restore -at and undo pass over it; to use it, name its files.`,
		Flags: []cli.Flag{g.out.jsonFlag()},
		Action: func(ctx context.Context, cmd *cli.Command) error {
			store, err := objectstore.Open(ctx, args(cmd)[0], g.conn.endpoint.Timeout)
			if err != nil {
				return err
			}
			all, err := archive.List(ctx, store)
			if err != nil {
				return err
			}
			return g.out.object(map[string]any{"backups": all}, g.formatBackups(all))
		},
	}
}

// formatBackups lists the backups of a store. The column CLUSTER appears only if they come from several clusters.
func (g *backupCommands) formatBackups(all []*archive.Entry) string {
	if len(all) == 0 {
		return "There are no backups here. Longer prefixes and subdirectories are not searched.\n"
	}
	rows := [][]string{{"TIME", "KIND", "TENANTS", "VERSIONS", "SIZE", "ENCRYPTED", "RESTORABLE", "CLUSTER"}}
	clusters := map[string]bool{}
	var problems []string
	for _, e := range all {
		at := human.Time(e.Time.Unix())
		if e.Problem != "" {
			problems = append(problems, at+" cannot be restored: "+e.Problem)
		}
		if e.Misdated {
			problems = append(problems, at+" is misdated: a backup with a higher number has an earlier time, "+
				"so a clock was wrong. It is never chosen by its time")
		}
		if len(e.Missing) > 0 {
			problems = append(problems,
				at+" lacks tenants that could not be read: "+human.Enumerate("and", e.Missing...))
		}
		if e.Kind != "" { // Kind is empty only if the backup's manifest cannot be read.
			clusters[e.Cluster] = true
			rows = append(rows, []string{
				at, e.Kind, cmp.Or(e.Only, "(all)"), fmt.Sprint(e.Versions), human.Size(e.Size),
				yesOrNo(len(e.Recipients) > 0), yesOrNo(e.Problem == ""), e.Cluster,
			})
		}
	}
	for i := 0; i < len(rows) && len(clusters) < 2; i++ {
		rows[i] = rows[i][:len(rows[i])-1]
	}
	return g.out.table(rows) + paragraphs(problems...)
}

// period is the value of a flag for a positive duration, which may be in days.
type period time.Duration

func (p *period) Set(text string) (err error) {
	*(*time.Duration)(p), err = human.ParsePeriod(text)
	return err
}

func (p *period) String() string { return time.Duration(*p).String() }

func (p *period) Get() any { return time.Duration(*p) }

// retention is a period after which data is removed. It has no minutes, because restic and borg write months so.
type retention period

func (r *retention) Set(text string) error {
	if strings.Contains(strings.ReplaceAll(text, "ms", ""), "m") {
		return errors.New("m could be minutes or months; want hours or days, such as 36h or 30d")
	}
	return (*period)(r).Set(text)
}

func (r *retention) String() string { return (*period)(r).String() }

func (r *retention) Get() any { return (*period)(r).Get() }

// saveMemory makes the garbage collector run more often, until undo is called. A backup holds a few large buffers,
// which are cheap to collect. Backups often run with a tight memory limit.
func saveMemory() (undo func()) {
	before := debug.SetGCPercent(25)
	return func() { debug.SetGCPercent(before) }
}

func salvageFlag(accept *bool) cli.Flag {
	return &cli.BoolFlag{
		Name: "accept-data-loss", Local: true, Destination: accept,
		Usage: "read without a quorum, from whichever replicas respond",
	}
}

func (g *backupCommands) backUp(ctx context.Context, _ *cli.Command, conn *remote.Conn) (err error) {
	defer saveMemory()()
	var r *take.Result
	if g.place == "-" {
		r, err = take.ToStream(ctx, conn, g.out.stdout, g.saving, g.out)
		g.out.stdout = g.out.stderr // The summary goes to standard error, because standard output carries the backup.
	} else if objectstore.IsLocation(g.place) {
		var store objectstore.Store
		if store, err = objectstore.Open(ctx, g.place, g.conn.endpoint.Timeout); err == nil {
			r, err = take.ToStore(ctx, conn, store, g.saving.Tenant, g.policy, g.out)
			g.warnOfVersions(store)
		}
	} else {
		r, err = take.ToFile(ctx, conn, g.place, g.saving, g.out)
	}
	if err != nil {
		return err
	}
	if r.DataLoss {
		g.out.Printf("warning: the backup was %s", r.MissingNodes.Warning())
	}
	err = g.out.object(r, formatBackup(r))
	if err == nil && len(r.MissingTenants) > 0 {
		err = fmt.Errorf("the backup lacks %s that could not be read: %s",
			human.Count(int64(len(r.MissingTenants)), "tenant"), human.Enumerate("and", r.MissingTenants...))
	}
	return err
}

// backUpContinuously runs the job of -every. Being stopped is its normal end.
func (g *backupCommands) backUpContinuously(ctx context.Context, _ *cli.Command, conn *remote.Conn) error {
	every := time.Duration(g.every)
	switch {
	case every < continuous.MinInterval:
		return wrongUsage("-every must be at least 1m")
	case g.policy.Keep == 0:
		return wrongUsage("-every needs -keep, such as -keep 30d")
	case g.policy.Full:
		return wrongUsage("-every makes full backups as needed: leave out -full")
	}
	defer saveMemory()()
	store, err := objectstore.Open(ctx, g.place, g.conn.endpoint.Timeout)
	if err != nil {
		return err
	}

	if err := service.Started(); err != nil {
		g.out.Printf("warning: %v", err)
	}

	var first sync.Once
	schedule := continuous.Schedule{Every: every, Tenant: g.saving.Tenant, Policy: g.policy}
	schedule.Done = func(r *take.Result) {
		first.Do(func() { g.warnOfVersions(store) })
		// A log that cannot be written must not stop the backups.
		if g.out.json {
			_ = json.NewEncoder(g.out.stdout).Encode(r)
		} else {
			_ = g.out.print(r.Level + ": " + formatBackup(r))
		}
	}
	continuous.Run(ctx, conn, store, schedule, g.out)
	return nil
}

func (g *backupCommands) warnOfVersions(store objectstore.Store) {
	if g.policy.Keep > 0 && objectstore.Versioned(store) {
		g.out.Printf("the bucket is versioned: -keep only hides old backups, and only a lifecycle rule for " +
			"noncurrent versions frees their space")
	}
}

// formatBackup describes a backup that was written.
func formatBackup(r *take.Result) string {
	since := ""
	if r.Incremental {
		since = ", changed since " + human.Time(r.Since)
	}
	if !r.Moment.IsZero() {
		since += ", as of " + human.Time(r.Moment.Unix())
	}
	removed := ""
	if r.Removed > 0 {
		removed = "; removed " + human.Count(int64(r.Removed), "old backup")
	}
	return fmt.Sprintf("backed up %s of %s, %s%s, to %s%s\n",
		human.Count(r.Versions, "version"), human.Count(int64(r.Tenants), "tenant"),
		human.Size(r.Bytes), since, r.File, removed)
}

func (g *backupCommands) restoreCommand() *cli.Command {
	return &cli.Command{
		Name: "restore", ArgsUsage: "s3://BUCKET/PREFIX/|DIR|FILE...", Usage: "Restore a backup",
		Description: `Checks the backup before it changes anything. Restores all its tenants, or reads
only the one that -tenant names. Creates missing tenants with their replication
factor, limits and log of writes. Needs the admin role if tokens are required.

A tenant that was deleted in this cluster is skipped unless -tenant names it.
So is one that has had this backup already. The tenant that was backed up is
refused, because a restore would mix two moments there; -merge accepts that.
Nothing is written into a tenant that has keys of another origin, unless
-into ID -merge asks for that.

From a bucket or a directory, it restores the last backup, or the last one whose
moment is not later than -at:

  coordinator restore s3://backups/pairdb/ -identity key.txt

Of files, name the full backup and the incremental ones after it, oldest first.
One FILE can be - for standard input, which is first copied to a temporary file.

A tenant is closed to clients until it has all keys, and its unique indexes have
no duplicates. The backup's revocations of tokens are applied first. A backup of
one tenant from another cluster opens it only if the tenant was frozen there.

A restore rebuilds lost data: each version is written to a quorum of its
replicas, and a newer version is never replaced. To take back a mistake, use
coordinator undo.

With -into, one tenant is restored under another name, beside the live one:

  coordinator restore -tenant shop -into shop-copy FILE

With -since, only the changes after a backup that was restored already are sent:

  coordinator restore -since monday.backup tuesday.backup

A tenant that fails does not stop the others; the exit code is then 1. If a
restore was interrupted, the tenant stays closed: run the command again.

-since deletes no tenant, and refuses one that was deleted and created again
between the two backups. -prefix opens the tenant without its other keys. If you
restore those later, the keys that clients have written meanwhile count as
changed on both sides. An existing tenant keeps its partition rule, and a
created one is not frozen. Backups that you have downloaded from a bucket can be
named as files, without the .json files beside them.`,
		Flags: g.conn.flags("tenant", onlyTenant(&g.restoring.Tenant),
			stringFlag(&g.at, "at",
				"restore the last backup whose moment is not later than this `TIME`, such as 2026-03-01T04:00:00Z"),
			stringFlag(&g.restoring.Into, "into",
				"with -tenant: restore into a new or empty tenant with this `ID`; with -merge, into any that exists"),
			stringFlag(&g.restoring.Since, "since", "skip the chain up to this `FILE`, which was restored last"),
			identityFlag(&g.restoring.IdentityFiles),
			stringFlag(&g.restoring.Cluster, "cluster", "choose among the backups of the cluster with this `ID`"),
			&cli.GenericFlag{
				Name: "prefix", Value: (*texts)(&g.restoring.Prefixes),
				Usage: "restore only keys that begin with `TEXT`; can be repeated",
			},
			boolFlag(&g.restoring.Merge, "merge",
				"add the backup's keys to existing tenants, which mixes two moments, and can revive deleted keys"),
			&cli.BoolFlag{Name: "create", Hidden: true, Validator: func(bool) error {
				return errors.New("-merge has replaced -create=false, and any other restore creates missing tenants")
			}},
			boolFlag(&g.check, "check", "check the files and describe their contents, without a coordinator")),
		Action: func(ctx context.Context, cmd *cli.Command) error {
			for _, name := range []string{"into", "prefix", "merge", "since"} {
				if g.check && cmd.IsSet(name) {
					return wrongUsage("-check only verifies the backup, and restores nothing: leave out -%s", name)
				}
			}
			if err := g.checkTenantFlags(); err != nil {
				return err
			}
			if i := slices.Index(args(cmd), "-"); i >= 0 && slices.Contains(args(cmd)[i+1:], "-") {
				return wrongUsage("only one FILE can be standard input")
			}
			switch location := slices.ContainsFunc(args(cmd), objectstore.IsLocation); {
			case location && len(args(cmd)) > 1:
				return wrongUsage("a bucket or a directory must be the only argument")
			case !location && (g.at != "" || g.restoring.Cluster != ""):
				return wrongUsage("-at and -cluster need a bucket or a directory")
			case g.at != "" && g.restoring.At.UnmarshalText([]byte(g.at)) != nil, g.at != "" && g.restoring.At.IsZero():
				return wrongUsage("-at %q is not a time with a zone, such as 2026-03-01T04:00:00Z", g.at)
			}
			g.restoring.Stdin = g.out.stdin
			g.restoring.Timeout = g.conn.endpoint.Timeout
			if g.check {
				return g.checkBackups(ctx, args(cmd))
			}
			return g.conn.connected(g.restore)(ctx, cmd)
		},
	}
}

func identityFlag(files *[]string) cli.Flag {
	return &cli.GenericFlag{
		Name: "identity", Value: (*texts)(files),
		Usage: "`FILE` with a secret key of age or SSH, for encrypted backups; can be repeated",
	}
}

// checkTenantFlags validates the flags that say which tenants a restore writes to.
func (g *backupCommands) checkTenantFlags() error {
	switch o, into := &g.restoring, g.restoring.Into != ""; {
	case into && o.Tenant == "":
		return wrongUsage("-into needs -tenant, which names the tenant in the backup")
	case into && o.Into == o.Tenant && !o.Merge:
		return wrongUsage("-into needs another name than -tenant; leave it out to restore the tenant in place, " +
			"or add -merge to write into any tenant of that name")
	case into && check.Tenant(o.Into) != nil:
		return wrongUsage("-into: %w", check.Tenant(o.Into))
	}
	return nil
}

func (g *backupCommands) checkBackups(ctx context.Context, paths []string) error {
	files, err := restore.Check(ctx, paths, g.restoring, g.out)
	if err != nil {
		return err
	}
	for i, file := range files {
		text := g.formatCheck(file)
		if i > 0 && len(files[i-1].Tenants) > 0 {
			text = "\n" + text // An empty line follows the previous file's table of tenants.
		}
		if err := g.out.object(file, text); err != nil {
			return err
		}
	}
	return nil
}

func (g *backupCommands) restore(ctx context.Context, cmd *cli.Command, conn *remote.Conn) error {
	defer saveMemory()()
	result, err := restore.Run(ctx, conn, args(cmd), g.restoring, g.out)
	if err != nil {
		return err
	}
	err = g.out.object(result, formatRestore(result))
	if err == nil && len(result.Missing) > 0 {
		err = fmt.Errorf("%s could not be restored completely: %s",
			human.Count(int64(len(result.Missing)), "tenant"), human.Enumerate("and", result.Missing...))
	}
	return err
}

// texts is the value of a flag that can be repeated.
type texts []string

func (t *texts) Set(text string) error { *t = append(*t, text); return nil }

func (t *texts) String() string { return strings.Join(*t, " ") }

func (t *texts) Get() any { return []string(*t) }

// formatRestore describes the result of a restore.
func formatRestore(r *restore.Result) string {
	what := fmt.Sprintf("%s of %s: %d written",
		human.Count(r.Versions, "version"), human.Count(int64(r.Tenants), "tenant"), r.Written)
	if r.Newer > 0 {
		what += fmt.Sprintf(", %d kept because they are newer", r.Newer)
	}
	if r.Kept > r.Newer {
		what += fmt.Sprintf(", %d already there", r.Kept-r.Newer)
	}
	if r.Newer > 0 {
		what += "\nTo take back newer changes, see: coordinator undo -h"
	}
	return what + "\n"
}

// formatCheck describes what a backup file contains.
func (g *backupCommands) formatCheck(c restore.CheckResult) string {
	what := "\nof cluster " + c.Cluster
	if c.Previous != nil {
		what += "\nit continues the backup of " + human.Time(c.Previous.CreatedAt)
	}
	if c.Sparse {
		what += "\nit names only the tenants that have changed since"
	}
	for _, x := range c.Definitions {
		kind := "index"
		if x.Unique {
			kind = "unique index"
		}
		what += fmt.Sprintf("\nit defines the %s %s for the tenants %q", kind, &x, x.Tenants)
	}
	state := "complete"
	if c.DataLoss {
		state = "undamaged"
		what = what + "\nit was " + remote.DataLoss
	}
	for _, t := range c.Totals {
		if t.Missing != "" {
			state = "undamaged"
			what = what + fmt.Sprintf("\nit lacks tenant %q, which could not be read", t.ID)
		}
	}
	text := fmt.Sprintf("%s is %s: %s of %s, %s\nbacked up at %s by coordinator %s from %s%s\n\n",
		c.Path, state, human.Count(c.Versions, "version"), human.Count(int64(len(c.Tenants)), "tenant"),
		human.Size(c.Bytes), human.Time(c.CreatedAt), c.Version,
		human.Count(int64(len(c.Nodes)), "storage node"), what)
	if len(c.Tenants) == 0 {
		return text
	}
	rows := [][]string{{"TENANT", "VERSIONS", "SIZE"}}
	var gone []string
	for _, t := range c.Totals {
		rows = append(rows, []string{t.ID, fmt.Sprint(t.Versions), human.Size(t.Bytes)})
		if t.Gone {
			gone = append(gone, t.ID)
		}
	}
	text += g.out.table(rows)
	if len(gone) > 0 {
		text += paragraphs("Deleted during the backup, and not restored: " + human.Enumerate("and", gone...))
	}
	return text
}
