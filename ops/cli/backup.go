package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/gofrs/flock"
	"github.com/google/uuid"
	"github.com/urfave/cli/v3"

	"github.com/pairdb/coordinator/ops/internal/backup"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

func (in *invocation) backupCommand() *cli.Command {
	b := &backingUp{in: in}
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
		Flags: in.flags("", onlyTenant(&b.only), &cli.StringFlag{Name: "out", Destination: &out, Usage: "`FILE` to write, which must not exist, or -"},
			&cli.StringFlag{Name: "since", Destination: &b.since, Usage: "write only what has changed since the backup in `FILE`"}),
		Action: in.does(func(ctx context.Context, in *invocation) error {
			if out == "" {
				return wrongUsage("backup needs -out FILE")
			}
			if out == "-" {
				return b.stream(ctx)
			}
			return b.run(ctx, out)
		}),
	}
}

// backingUp is a backup in progress.
type backingUp struct {
	tally
	in        *invocation
	only      string // the only tenant; empty: all
	client    pb.CoordinatorServiceClient
	file      *backup.Writer
	continues bool             // an earlier run has begun the file
	since     string           // path of the previous backup; empty: none
	previous  *backup.Contents // nil: make a full backup
	contents  *backup.Contents
	at        atomic.Int64 // the current tenant, starting at 1
}

func (b *backingUp) String() string {
	return fmt.Sprintf("tenant %d of %d: %s", b.at.Load(), len(b.contents.Tenants), &b.tally)
}

// readPrevious reads the previous backup, if there is one. It is checked completely, because
// this one is worth nothing without it.
func (b *backingUp) readPrevious(ctx context.Context, out string) error {
	if b.since == "" {
		return nil
	}
	f, source, err := b.in.open(b.since)
	if err != nil {
		return err
	}
	defer f.Close()
	again := []string{"coordinator", "backup", "-out", out, "-since", "-"}
	if b.only != "" {
		again = append(again, "-tenant", b.only)
	}
	path := b.since
	if path == "-" {
		path = standardInput
	}
	previous, err := b.in.checkBackup(ctx, path, source, shellLine(again...), nil)
	if err != nil {
		return err
	}
	if only := previous.contents.Only; only != b.only {
		return fmt.Errorf("%s is a backup of %s, not of %s", path, scope(only), scope(b.only))
	}
	b.previous = previous.contents
	return nil
}

// mustBeFullError is why an incremental backup would not contain everything.
type mustBeFullError struct{ reason string }

func (e *mustBeFullError) Error() string {
	return "an incremental backup is not possible, because " + e.reason
}

// mark returns the mark for the next backup. It fails with a *mustBeFullError if this
// backup cannot be incremental.
func (b *backingUp) mark(ctx context.Context) (mark []byte, err error) {
	req := new(pb.BeginBackupRequest)
	if b.previous != nil {
		req.PreviousMark = b.previous.Mark
	}
	err = b.in.retry(ctx, func(ctx context.Context) error {
		begun, err := b.client.BeginBackup(ctx, req)
		if err == nil && begun.GetFullReason() != "" {
			err = &mustBeFullError{begun.GetFullReason()}
		}
		mark = begun.GetMark()
		return err
	})
	return mark, err
}

func (b *backingUp) run(ctx context.Context, path string) (err error) {
	if _, err := os.Lstat(path); !errors.Is(err, fs.ErrNotExist) {
		if err == nil {
			err = fmt.Errorf("%s already exists; choose another file, or remove it", path)
		}
		return err
	}
	if err := b.readPrevious(ctx, path); err != nil {
		return err
	}
	conn, err := b.in.dial()
	if err != nil {
		return err
	}
	defer conn.Close()
	b.client = pb.NewCoordinatorServiceClient(conn)

	partial := path + ".partial"
	f, err := os.OpenFile(partial, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()
	lock := flock.New(partial)
	if locked, err := lock.TryLock(); err != nil {
		return fmt.Errorf("lock %s: %w", partial, err)
	} else if !locked {
		return fmt.Errorf("%s is being written by another backup", partial)
	}
	defer lock.Close()
	err = b.write(ctx, f)
	if full := (*mustBeFullError)(nil); errors.As(err, &full) {
		fmt.Fprintf(b.in.Stderr, "%v; making a full backup\n", full)
		b.previous = nil
		b.records.Store(0)
		b.bytes.Store(0)
		if err = f.Truncate(0); err == nil {
			err = b.write(ctx, f)
		}
	}
	if err != nil {
		if b.file != nil && !b.continues && !b.hasVersions() {
			err = errors.Join(err, os.Remove(partial))
		}
		return err
	}
	if err := f.Sync(); err != nil {
		return fmt.Errorf("write %s: %w", partial, err)
	}
	if _, err := f.Seek(0, io.SeekStart); err != nil {
		return err
	}
	if _, err := b.in.checkBackup(ctx, partial, f, "", nil); err != nil {
		return fmt.Errorf("the backup was written, but cannot be read back: %w (run it again to replace the damaged part)", err)
	}
	if err := f.Close(); err != nil {
		return fmt.Errorf("write %s: %w", partial, err)
	}
	if err := errors.Join(os.Rename(partial, path), syncDirectory(filepath.Dir(path))); err != nil {
		return err
	}
	return b.report(path)
}

// hasVersions reports whether the file contains anything worth continuing.
func (b *backingUp) hasVersions() bool {
	versions, _ := b.file.Written()
	return versions > 0
}

// errTenantDeleted means that the only tenant of a backup no longer exists.
var errTenantDeleted = errors.New("deleted during its backup")

// write writes the backup, or what a file lacks that an earlier run has begun.
func (b *backingUp) write(ctx context.Context, f *os.File) error {
	var progress *backup.Progress
	var err error
	if b.file, progress, err = backup.Resume(f); err != nil {
		return fmt.Errorf("%s: %w; remove it to start again", f.Name(), err)
	}
	b.continues = progress.Contents != nil
	if err := b.begin(ctx, f.Name(), progress); err != nil {
		return err
	}
	if had, _ := b.file.Written(); had > 0 {
		fmt.Fprintf(b.in.Stderr, "continuing %s, which contains %d versions\n", f.Name(), had)
	}
	b.start = time.Now()
	hide := b.in.show(b)
	err = b.tenants(ctx, progress)
	hide()
	if err != nil && b.hasVersions() && !errors.Is(err, errTenantDeleted) {
		return fmt.Errorf("%w (run it again to continue)", err)
	}
	return err
}

// stream writes a backup to standard output, and its result to standard error.
func (b *backingUp) stream(ctx context.Context) error {
	if err := b.readPrevious(ctx, "-"); err != nil {
		return err
	}
	conn, err := b.in.dial()
	if err != nil {
		return err
	}
	defer conn.Close()
	b.client = pb.NewCoordinatorServiceClient(conn)
	if b.file, err = backup.NewWriter(b.in.Stdout); err != nil {
		return err
	}
	b.in.Stdout = b.in.Stderr
	progress := new(backup.Progress)
	err = b.begin(ctx, "standard output", progress)
	if full := (*mustBeFullError)(nil); errors.As(err, &full) { // nothing but the header was written
		fmt.Fprintf(b.in.Stderr, "%v; making a full backup\n", full)
		b.previous = nil
		err = b.begin(ctx, "standard output", progress)
	}
	if err != nil {
		return err
	}
	b.start = time.Now()
	hide := b.in.show(b)
	err = b.tenants(ctx, progress)
	hide()
	if err != nil {
		return fmt.Errorf("%w (the backup is incomplete)", err)
	}
	return b.report("standard output")
}

func (b *backingUp) report(path string) error {
	versions, bytes := b.file.Written()
	since := ""
	if previous := b.contents.Previous; previous != nil {
		since = ", changed since " + moment(previous.CreatedAt)
	}
	return b.in.answerObject(backedUp{path, len(b.contents.Tenants), versions, bytes, since != ""},
		printf("backed up %s of %s, %s%s, to %s\n", count(versions, "version"), count(int64(len(b.contents.Tenants)), "tenant"), size(bytes), since, path))
}

// backedUp is the result of a backup.
type backedUp struct {
	File        string `json:"file"`
	Tenants     int    `json:"tenants"`
	Versions    int64  `json:"versions"`
	Bytes       int64  `json:"bytes"`
	Incremental bool   `json:"incremental"`
}

// syncDirectory makes a rename durable.
func syncDirectory(path string) error {
	d, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

// begin determines what to back up: from the file if an earlier run has
// started it.
func (b *backingUp) begin(ctx context.Context, path string, progress *backup.Progress) error {
	if c := progress.Contents; c != nil {
		b.contents = c
		if c.Only != b.only {
			return fmt.Errorf("%s is a backup of %s, not of %s; choose another file, or remove it", path, scope(c.Only), scope(b.only))
		}
		if c.Previous == nil { // an earlier run has decided that
			b.previous = nil
			return nil
		}
		if b.previous == nil || b.previous.ID != c.Previous.ID {
			return fmt.Errorf("%s contains what has changed since the backup of %s; name that one with -since, or remove the file", path, moment(c.Previous.CreatedAt))
		}
		if progress.Whole {
			return nil
		}
		_, err := b.mark(ctx)
		return err
	}
	c := &backup.Contents{ID: uuid.NewString(), CreatedAt: time.Now().Unix(), Only: b.only}
	b.contents = c
	var err error
	if c.Mark, err = b.mark(ctx); err != nil { // before anything is read
		return err
	}
	if b.previous != nil {
		c.Previous = &backup.Previous{ID: b.previous.ID, CreatedAt: b.previous.CreatedAt}
	}
	if b.only != "" {
		if _, err := b.tenant(ctx, b.only); err != nil {
			return err
		}
		c.Tenants = []string{b.only}
	} else {
		for token := ""; ; {
			page, err := b.in.tenantPage(ctx, b.client, token)
			if err != nil {
				return err
			}
			for _, t := range page.GetTenants() {
				c.Tenants = append(c.Tenants, t.GetTenantId())
			}
			if token = page.GetNextPageToken(); token == "" {
				break
			}
		}
	}
	if err := b.in.retry(ctx, func(ctx context.Context) error {
		known, err := b.client.GetStatus(ctx, &pb.GetStatusRequest{})
		if err != nil {
			return err
		}
		c.Version = known.GetVersion()
		c.Nodes = nil
		for _, n := range known.GetNodes() {
			c.Nodes = append(c.Nodes, backup.Node{
				ID: n.GetNode().GetNodeId(), Host: n.GetNode().GetHost(), Port: n.GetNode().GetPort(),
				VirtualNodes: n.GetNode().GetVirtualNodes(), Status: n.GetNode().GetStatus(),
			})
		}
		return nil
	}); err != nil {
		return err
	}
	return b.file.Contents(c)
}

func scope(only string) string {
	if only == "" {
		return "all tenants"
	}
	return fmt.Sprintf("tenant %q", only)
}
