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

	"github.com/pairdb/coordinator/ops/internal/human"
	"github.com/pairdb/coordinator/ops/internal/progress"
	"github.com/pairdb/coordinator/ops/internal/remote"
)

// Options select the contents of a backup.
type Options struct {
	Tenant string // Tenant limits the backup to one tenant. An empty Tenant selects all tenants.
	Since  string // The field Since, if set, makes the backup incremental: the previous backup's path, or "-" for Stdin.
	Stdin  io.Reader
	// AcceptDataLoss reads from whichever replicas respond, without a quorum. Such a backup cannot be incremental.
	AcceptDataLoss bool
}

// Result describes a complete backup.
type Result struct {
	File        string `json:"file"`
	Tenants     int    `json:"tenants"`
	Versions    int64  `json:"versions"`
	Bytes       int64  `json:"bytes"`
	Incremental bool   `json:"incremental"`
	Since       int64  `json:"-"`                 // The field Since is when the previous backup began, in Unix seconds.
	Removed     int    `json:"removed,omitempty"` // Removed counts the expired backups deleted from the store.

	DataLoss     bool                `json:"data_loss,omitempty"` // DataLoss is set if the data was read without a quorum.
	MissingNodes remote.MissingNodes `json:"missing_nodes,omitempty"`
}

// WriteFile writes a backup to path, which must not exist. The file is named path.partial until the backup is
// complete and verified. A later WriteFile resumes a partial file that is recent and from the same cluster.
func WriteFile(ctx context.Context, conn *remote.Conn, path string, opts Options, reporter progress.Reporter) (*Result, error) {
	b := &backupJob{conn: conn, opts: opts, reporter: reporter}
	if err := b.run(ctx, path); err != nil {
		return nil, err
	}
	b.record(ctx)
	return b.result(path), nil
}

// WriteStream writes a backup to stdout, and cannot resume. Nothing is written unless a coordinator is reached.
func WriteStream(ctx context.Context, conn *remote.Conn, stdout io.Writer, opts Options, reporter progress.Reporter) (*Result, error) {
	b := &backupJob{conn: conn, opts: opts, reporter: reporter}
	if err := b.readPrevious(ctx, "-"); err != nil {
		return nil, err
	}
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
	continues bool // continues is set if this backup resumes the partial file of an interrupted run.
	missing   remote.MissingNodes
	previous  *backupFile // previous is the backup that an incremental backup builds on, or nil for a full backup.
	contents  *Contents
	at        atomic.Int64 // The field at is the number of the tenant that is being backed up, starting at 1.
}

func (b *backupJob) String() string {
	return fmt.Sprintf("tenant %d of %d: %s", b.at.Load(), len(b.contents.Tenants), &b.Tally)
}

// readPrevious reads the backup that Options.Since names, if any. The whole file is verified, because
// an incremental backup is useless without an intact predecessor.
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
	if source, err = decrypt(source, nil); errors.Is(err, errNoIdentity) {
		return fmt.Errorf("%s is encrypted; for incremental backups with encryption, give -out a directory or a bucket", path)
	} else if err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	previous, err := checkBackup(ctx, b.reporter, path, source, human.ShellLine(again...), nil)
	if err != nil {
		return err
	}
	if only := previous.contents.Only; only != b.opts.Tenant {
		return fmt.Errorf("%s is a backup of %s, not of %s", path, scope(only), scope(b.opts.Tenant))
	}
	b.previous = previous
	return nil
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

	partial := path + partialSuffix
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
		b.makeFull(full)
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
	r := &Result{File: path, Tenants: len(b.contents.Tenants), DataLoss: b.contents.DataLoss, MissingNodes: b.missing}
	r.Versions, r.Bytes = b.file.Written()
	if previous := b.contents.Previous; previous != nil {
		r.Incremental, r.Since = true, previous.CreatedAt
	}
	return r
}

// hasVersions reports whether the partial file contains any data, so that a later run should resume the file.
func (b *backupJob) hasVersions() bool {
	versions, _ := b.file.Written()
	return versions > 0
}

// errTenantDeleted means that the only tenant of a backup no longer exists.
var errTenantDeleted = errors.New("deleted during its backup")

// write writes the backup to f, or completes the backup that an earlier run has begun in f.
func (b *backupJob) write(ctx context.Context, f *os.File) error {
	var resumed *Progress
	var err error
	if b.file, resumed, err = Resume(f); err != nil {
		return fmt.Errorf("%s: %w; remove it to start again", f.Name(), err)
	}
	b.continues = resumed.Contents != nil
	if err := b.begin(ctx, f, resumed); err != nil {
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
	c, err := b.describe(ctx)
	if err == nil {
		err = b.start(ctx, w, c)
	}
	if err != nil {
		return err
	}
	b.Start = time.Now()
	hide := b.reporter.Show(b)
	err = b.tenants(ctx, new(Progress))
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

// begin resumes the interrupted backup in f if possible. Otherwise begin empties f, resets the given Progress, and
// starts a new backup.
func (b *backupJob) begin(ctx context.Context, f *os.File, resumed *Progress) error {
	since := ""
	if b.previous != nil {
		since = b.previous.contents.ID
	}
	now, err := b.describe(ctx)
	if err != nil {
		return err
	}
	if begun := resumed.Contents; begun != nil {
		reason, err := obsolete(begun, now, since)
		if err != nil {
			return fmt.Errorf("%s %w", f.Name(), err)
		}
		if reason == "" {
			if b.contents = begun; begun.Previous == nil { // The interrupted backup is a full backup, and is resumed as one.
				b.previous = nil
			}
			return nil
		}
		b.reporter.Printf("replacing %s, because %s", f.Name(), reason)
	}
	*resumed, b.continues, b.file = Progress{}, false, new(Writer)
	if err := cut(f, 0); err != nil {
		return err
	}
	return b.start(ctx, f, now)
}

// start writes the beginning of a backup.
func (b *backupJob) start(ctx context.Context, w io.Writer, c *Contents) (err error) {
	if err := b.list(ctx, c); err != nil {
		return err
	}
	b.contents = c
	if b.file, err = NewWriter(w); err != nil {
		return err
	}
	return b.file.Contents(c)
}
