package backup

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

	"github.com/pairdb/coordinator/ops/internal/human"
	"github.com/pairdb/coordinator/ops/internal/progress"
	"github.com/pairdb/coordinator/ops/internal/remote"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// Options select the contents of a backup.
type Options struct {
	Tenant string // the only tenant; empty: all
	Since  string // path of the previous backup, or "-" for Stdin; empty: make a full backup
	Stdin  io.Reader
}

// Result describes a complete backup.
type Result struct {
	File        string `json:"file"`
	Tenants     int    `json:"tenants"`
	Versions    int64  `json:"versions"`
	Bytes       int64  `json:"bytes"`
	Incremental bool   `json:"incremental"`
	Since       int64  `json:"-"` // when the previous backup began, in Unix seconds
}

// WriteFile writes a backup to path, which must not exist. The file is named
// path.partial until it is complete and verified. Calling WriteFile again resumes it.
func WriteFile(ctx context.Context, conn *remote.Conn, path string, opts Options, reporter progress.Reporter) (*Result, error) {
	b := &backupJob{conn: conn, opts: opts, reporter: reporter}
	if err := b.run(ctx, path); err != nil {
		return nil, err
	}
	return b.result(path), nil
}

// WriteStream writes a backup to stdout. It cannot be resumed.
func WriteStream(ctx context.Context, conn *remote.Conn, stdout io.Writer, opts Options, reporter progress.Reporter) (*Result, error) {
	b := &backupJob{conn: conn, opts: opts, reporter: reporter}
	if err := b.stream(ctx, stdout); err != nil {
		return nil, err
	}
	return b.result("standard output"), nil
}

// backupJob is a backup in progress.
type backupJob struct {
	progress.Tally
	conn      *remote.Conn
	reporter  progress.Reporter
	opts      Options
	file      *Writer
	continues bool      // an earlier run has begun the file
	previous  *Contents // nil: make a full backup
	contents  *Contents
	at        atomic.Int64 // the current tenant, starting at 1
}

func (b *backupJob) String() string {
	return fmt.Sprintf("tenant %d of %d: %s", b.at.Load(), len(b.contents.Tenants), &b.Tally)
}

// readPrevious reads the previous backup, if there is one. It is checked completely, because
// this one is worth nothing without it.
func (b *backupJob) readPrevious(ctx context.Context, out string) error {
	if b.opts.Since == "" {
		return nil
	}
	f, source, err := open(b.opts.Since, b.opts.Stdin)
	if err != nil {
		return err
	}
	defer f.Close()
	again := []string{"coordinator", "backup", "-out", out, "-since", "-"}
	if b.opts.Tenant != "" {
		again = append(again, "-tenant", b.opts.Tenant)
	}
	path := b.opts.Since
	if path == "-" {
		path = standardInput
	}
	previous, err := checkBackup(ctx, b.reporter, path, source, human.ShellLine(again...), nil)
	if err != nil {
		return err
	}
	if only := previous.contents.Only; only != b.opts.Tenant {
		return fmt.Errorf("%s is a backup of %s, not of %s", path, scope(only), scope(b.opts.Tenant))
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
func (b *backupJob) mark(ctx context.Context) (mark []byte, err error) {
	req := new(pb.BeginBackupRequest)
	if b.previous != nil {
		req.PreviousMark = b.previous.Mark
	}
	err = b.conn.Retry(ctx, func(ctx context.Context) error {
		begun, err := b.conn.BeginBackup(ctx, req)
		if err == nil && begun.GetFullReason() != "" {
			err = &mustBeFullError{begun.GetFullReason()}
		}
		mark = begun.GetMark()
		return err
	})
	return mark, err
}

func (b *backupJob) run(ctx context.Context, path string) (err error) {
	if _, err := os.Lstat(path); !errors.Is(err, fs.ErrNotExist) {
		if err == nil {
			err = fmt.Errorf("%s already exists; choose another file, or remove it", path)
		}
		return err
	}
	if err := b.readPrevious(ctx, path); err != nil {
		return err
	}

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
		b.reporter.Printf("%v; making a full backup", full)
		b.previous = nil
		b.Records.Store(0)
		b.Bytes.Store(0)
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
	if _, err := checkBackup(ctx, b.reporter, partial, f, "", nil); err != nil {
		return fmt.Errorf("the backup was written, but cannot be read back: %w (run it again to replace the damaged part)", err)
	}
	if err := f.Close(); err != nil {
		return fmt.Errorf("write %s: %w", partial, err)
	}
	if err := errors.Join(os.Rename(partial, path), syncDirectory(filepath.Dir(path))); err != nil {
		return err
	}
	return nil
}

func (b *backupJob) result(path string) *Result {
	r := &Result{File: path, Tenants: len(b.contents.Tenants)}
	r.Versions, r.Bytes = b.file.Written()
	if previous := b.contents.Previous; previous != nil {
		r.Incremental, r.Since = true, previous.CreatedAt
	}
	return r
}

// hasVersions reports whether the file contains anything worth continuing.
func (b *backupJob) hasVersions() bool {
	versions, _ := b.file.Written()
	return versions > 0
}

// errTenantDeleted means that the only tenant of a backup no longer exists.
var errTenantDeleted = errors.New("deleted during its backup")

// write writes the backup, or what a file lacks that an earlier run has begun.
func (b *backupJob) write(ctx context.Context, f *os.File) error {
	var resumed *Progress
	var err error
	if b.file, resumed, err = Resume(f); err != nil {
		return fmt.Errorf("%s: %w; remove it to start again", f.Name(), err)
	}
	b.continues = resumed.Contents != nil
	if err := b.begin(ctx, f.Name(), resumed); err != nil {
		return err
	}
	if had, _ := b.file.Written(); had > 0 {
		b.reporter.Printf("continuing %s, which contains %d versions", f.Name(), had)
	}
	b.Start = time.Now()
	hide := b.reporter.Show(b)
	err = b.tenants(ctx, resumed)
	hide()
	if err != nil && b.hasVersions() && !errors.Is(err, errTenantDeleted) {
		return fmt.Errorf("%w (run it again to continue)", err)
	}
	return err
}

func (b *backupJob) stream(ctx context.Context, w io.Writer) error {
	if err := b.readPrevious(ctx, "-"); err != nil {
		return err
	}
	var err error
	if b.file, err = NewWriter(w); err != nil {
		return err
	}
	resumed := new(Progress)
	err = b.begin(ctx, "standard output", resumed)
	if full := (*mustBeFullError)(nil); errors.As(err, &full) { // nothing but the header was written
		b.reporter.Printf("%v; making a full backup", full)
		b.previous = nil
		err = b.begin(ctx, "standard output", resumed)
	}
	if err != nil {
		return err
	}
	b.Start = time.Now()
	hide := b.reporter.Show(b)
	err = b.tenants(ctx, resumed)
	hide()
	if err != nil {
		return fmt.Errorf("%w (the backup is incomplete)", err)
	}
	return nil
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
func (b *backupJob) begin(ctx context.Context, path string, resumed *Progress) error {
	if c := resumed.Contents; c != nil {
		b.contents = c
		if c.Only != b.opts.Tenant {
			return fmt.Errorf("%s is a backup of %s, not of %s; choose another file, or remove it", path, scope(c.Only), scope(b.opts.Tenant))
		}
		if c.Previous == nil { // an earlier run has decided that
			b.previous = nil
			return nil
		}
		if b.previous == nil || b.previous.ID != c.Previous.ID {
			return fmt.Errorf("%s contains what has changed since the backup of %s; name that one with -since, or remove the file", path, human.Time(c.Previous.CreatedAt))
		}
		if resumed.Whole {
			return nil
		}
		_, err := b.mark(ctx)
		return err
	}
	c := &Contents{ID: uuid.NewString(), CreatedAt: time.Now().Unix(), Only: b.opts.Tenant}
	b.contents = c
	var err error
	if c.Mark, err = b.mark(ctx); err != nil { // before anything is read
		return err
	}
	if b.previous != nil {
		c.Previous = &Previous{ID: b.previous.ID, CreatedAt: b.previous.CreatedAt}
	}
	if b.opts.Tenant != "" {
		if _, err := b.tenant(ctx, b.opts.Tenant); err != nil {
			return err
		}
		c.Tenants = []string{b.opts.Tenant}
	} else {
		for token := ""; ; {
			page, err := b.conn.TenantPage(ctx, token)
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
	if err := b.conn.Retry(ctx, func(ctx context.Context) error {
		known, err := b.conn.GetStatus(ctx, &pb.GetStatusRequest{})
		if err != nil {
			return err
		}
		c.Version = known.GetVersion()
		c.Nodes = nil
		for _, n := range known.GetNodes() {
			c.Nodes = append(c.Nodes, Node{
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
