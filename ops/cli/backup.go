package cli

import (
	"context"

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
complete. If a backup was interrupted, run the command again to continue it.
Needs the admin role if tokens are required. The command restore reads the file.

With -since, the backup is incremental: it contains only what has changed since
the backup in another file began, full or incremental. A restore needs both. If
that backup is too old, or storage nodes were added or removed since, the
command says so and makes a full backup.

  coordinator backup -out tuesday.backup -since monday.backup

With -out -, the backup is written to standard output, and cannot be continued:

  coordinator backup -out - | zstd > all.backup.zst`,
		Flags: in.flags("", onlyTenant(&opts.Tenant), &cli.StringFlag{Name: "out", Destination: &out, Usage: "`FILE` to write, which must not exist, or -"},
			&cli.StringFlag{Name: "since", Destination: &opts.Since, Usage: "write only what has changed since the backup in `FILE`"}),
		Action: in.does(func(ctx context.Context, in *invocation) error {
			if out == "" {
				return wrongUsage("backup needs -out FILE")
			}
			opts.Stdin = in.Stdin
			return in.withConn(ctx, func(ctx context.Context, conn *remote.Conn) error { return in.backUp(ctx, conn, out, opts) })
		}),
	}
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
	since := ""
	if r.Incremental {
		since = ", changed since " + human.Time(r.Since)
	}
	return in.answerObject(r, printf("backed up %s of %s, %s%s, to %s\n",
		human.Count(r.Versions, "version"), human.Count(int64(r.Tenants), "tenant"), human.Size(r.Bytes), since, r.File))
}
