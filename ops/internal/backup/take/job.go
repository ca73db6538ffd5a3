package take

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

	"github.com/pairdb/coordinator/ops/internal/backup/format"
	"github.com/pairdb/coordinator/ops/internal/backup/objectstore"
	"github.com/pairdb/coordinator/ops/internal/backup/source"
	"github.com/pairdb/coordinator/ops/internal/human"
	"github.com/pairdb/coordinator/ops/internal/progress"
	"github.com/pairdb/coordinator/ops/internal/remote"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// Options select the contents of a backup.
type Options struct {
	Tenant string // Tenant limits the backup to one tenant. An empty Tenant selects all tenants.
	// The field Since, if set, makes the backup incremental: the previous backup's path, or "-" for Stdin.
	Since string
	Stdin io.Reader
	// AcceptDataLoss reads from whichever replicas respond, without a quorum. Such a backup cannot be incremental.
	AcceptDataLoss bool
}

// Result describes a backup that was written. The backup counts as a success only if MissingTenants is empty.
type Result struct {
	File        string `json:"file"`
	Tenants     int    `json:"tenants"`
	Versions    int64  `json:"versions"`
	Bytes       int64  `json:"bytes"`
	Incremental bool   `json:"incremental"`
	Since       int64  `json:"-"`                 // The field Since is when the previous backup began, in Unix seconds.
	Removed     int    `json:"removed,omitempty"` // Removed counts the expired backups deleted from the store.

	// Level is "full", "daily", "hourly" or "minute" for a backup of a continuous job.
	Level string `json:"level,omitempty"`
	// Moment is the time of the snapshot by the cluster's clock, and zero if the backup is not of one moment.
	Moment time.Time `json:"moment,omitzero"`
	// MissingTenants lists the tenants that could not be read. Tenants does not count them.
	MissingTenants []string `json:"missing_tenants,omitempty"`
	// FullDue is set after a frequent backup if a storage node can take part again only in a new chain.
	FullDue bool `json:"-"`

	// DataLoss is set if the data was read without a quorum.
	DataLoss     bool                `json:"data_loss,omitempty"`
	MissingNodes remote.MissingNodes `json:"missing_nodes,omitempty"`
}

// ToFile writes a backup to path, which must not exist. The file is named path.partial until the backup is
// written and verified. A later ToFile replaces a partial file.
func ToFile(
	ctx context.Context, conn *remote.Conn, path string, opts Options, reporter progress.Reporter,
) (*Result, error) {
	b := &backupJob{conn: conn, opts: opts, reporter: reporter, restarts: maxRestarts}
	if err := checkAbsent(path); err != nil {
		return nil, err
	}
	if err := b.readPrevious(ctx, path); err != nil {
		return nil, err
	}
	if err := b.writeFile(ctx, path); err != nil {
		return nil, err
	}
	b.record(ctx)
	return b.result(path), nil
}

// ToStream writes a backup to stdout, and cannot begin again. Nothing is written unless a coordinator is reached.
func ToStream(
	ctx context.Context, conn *remote.Conn, stdout io.Writer, opts Options, reporter progress.Reporter,
) (*Result, error) {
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
	conn         *remote.Conn
	reporter     progress.Reporter
	opts         Options
	previous     *source.File // previous is the backup that an incremental backup builds on, or nil for a full backup.
	restarts     int          // restarts is how often the backup may still begin again.
	tenantNumber atomic.Int64 // tenantNumber counts the tenants that were begun.

	// bases has the stored backups among which the coordinator chooses the previous one, or is nil.
	bases     *storedBases
	sparse    bool // sparse leaves unchanged tenants out of the file, instead of naming them without keys.
	neverFull bool // neverFull causes a *fullNeededError instead of a full backup.
	// stranded lists the storage nodes for which a full backup is due; see findStranded.
	stranded []string
	attempt

	interval time.Duration // interval is that of the continuous job, or 0 for a single backup.
}

// attempt is the part of a backupJob that is discarded when the backup begins again.
type attempt struct {
	snapshot []byte // snapshot is empty if the backup is not of one moment, or once the snapshot is closed.
	contents *format.Contents
	file     *format.Writer
	missing  remote.MissingNodes
	unread   []string // unread lists the tenants that could not be read.
	// keyspaces has the keyspace that each tenant had at the cut, by the tenant's id.
	keyspaces   map[string]string
	partitioned bool // partitioned is set if one of the keyspaces has partitions.

	beforeCut map[string]*pb.GetTenantResponse // beforeCut has the first listing of the tenants, by id.
	// halfRestored is set for the tenants that a restore may have been writing at the cut.
	halfRestored map[string]bool

	listed  map[string]*format.Tenant // listed has the settings from the last listing of the tenants, by id.
	changes *pb.BackupChanges         // changes is nil unless the backup may skip tenants.
	skipped map[string]bool           // skipped has the ids of the tenants that are as in the previous backup.
}

func (b *backupJob) String() string {
	return fmt.Sprintf("tenant %d of %d: %s", b.tenantNumber.Load(), len(b.contents.Tenants), &b.Tally)
}

// readPrevious reads the backup that Options.Since names, if any. The whole file is verified, because
// an incremental backup is useless without an intact predecessor.
func (b *backupJob) readPrevious(ctx context.Context, out string) error {
	if b.opts.Since == "" {
		return nil
	}
	again := []string{"coordinator", "backup", "-out", out, "-since", "-"}
	if b.opts.Tenant != "" {
		again = append(again, "-tenant", b.opts.Tenant)
	}
	opener := &source.Opener{Stdin: b.opts.Stdin}
	defer opener.Close()
	path := source.DisplayName(b.opts.Since)
	previous, err := opener.Verify(ctx, b.reporter, b.opts.Since, human.ShellLine(again...), nil)
	if errors.Is(err, format.ErrNoIdentity) {
		return fmt.Errorf("%s is encrypted; for incremental backups with encryption, give -out a directory or a bucket",
			path)
	} else if err != nil {
		return err
	}

	if only := previous.Contents.Only; only != b.opts.Tenant {
		return fmt.Errorf("%s is a backup of %s, not of %s", path, scope(only), scope(b.opts.Tenant))
	}
	if previous.Contents.Sparse {
		return fmt.Errorf("%s names only the tenants that had changed; give -since an hourly, daily or full backup",
			path)
	}
	b.previous = previous
	return nil
}

func checkAbsent(path string) error {
	_, err := os.Lstat(path)
	switch {
	case err == nil:
		return fmt.Errorf("%s already exists; choose another file, or remove it", path)
	case errors.Is(err, fs.ErrNotExist):
		return nil
	}
	return err
}

func (b *backupJob) writeFile(ctx context.Context, path string) error {
	partial := path + objectstore.PartialSuffix
	f, err := os.OpenFile(partial, os.O_RDWR|os.O_CREATE|os.O_APPEND, 0o600)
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
	if err := checkAbsent(path); err != nil {
		// Another backup may have renamed the open file before the lock was taken.
		return err
	}
	_, err = format.NewReader(f)
	if other, ok := errors.AsType[*format.NotBackupError](err); ok && !other.Empty {
		return fmt.Errorf("%s is %w; choose another file, or remove it", partial, err)
	}
	err = b.repeat(func() error {
		if err := f.Truncate(0); err != nil {
			return err
		}
		return b.stream(ctx, f)
	})
	if err != nil {
		if b.Records.Load() == 0 {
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
	if _, err := source.Verify(ctx, b.reporter, partial, f, "", nil); err != nil {
		return fmt.Errorf("the backup was written, but cannot be read back: %w", err)
	}
	if err := f.Close(); err != nil {
		return fmt.Errorf("write %s: %w", partial, err)
	}
	return errors.Join(os.Rename(partial, path), objectstore.SyncDirectory(filepath.Dir(path)))
}

func (b *backupJob) result(path string) *Result {
	c := b.contents
	r := &Result{
		File: path, Tenants: len(b.keyspaces) - len(b.unread), MissingTenants: b.unread,
		DataLoss: c.DataLoss, MissingNodes: b.missing,
	}
	r.Versions, r.Bytes = b.file.Totals()
	if c.Moment != 0 {
		r.Moment = time.UnixMilli(c.Moment).UTC()
	}
	if c.Previous != nil {
		r.Incremental = true
		r.FullDue = len(b.stranded) > 0
		r.Since = c.Previous.CreatedAt
	}
	return r
}

// stream takes a snapshot, writes the backup to w, and closes the snapshot.
func (b *backupJob) stream(ctx context.Context, w io.Writer) (err error) {
	b.attempt = attempt{keyspaces: map[string]string{}}
	b.Records.Store(0)
	b.Bytes.Store(0)
	if b.beforeCut, err = b.pinKeyspaces(ctx); err != nil {
		return err
	}
	defer b.abandon(ctx)
	if err := b.begin(ctx); err != nil {
		return err
	}
	if err := b.list(ctx, b.contents); err != nil {
		return err
	}
	if len(b.stranded) > 0 && b.bases != nil && !b.neverFull {
		if err := b.beginNewChain(ctx); err != nil {
			return err
		}
	}
	b.skipUnchanged()
	if b.file, err = format.NewWriter(w, b.contents); err != nil {
		return err
	}
	b.Start = time.Now()
	hide := b.reporter.Show(b)
	err = b.tenants(ctx)
	hide()
	if err != nil {
		return fmt.Errorf("%w (the backup is incomplete)", err)
	}
	mark := b.end(ctx)
	if err := ctx.Err(); err != nil {
		return err
	}
	return b.file.End(mark)
}
