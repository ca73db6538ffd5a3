// Package sqlite keeps metadata in one SQLite file, which any number of coordinator processes on one
// machine may share. The file must be on a local disk, because file locks do not work on network file systems.
package sqlite

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/backends/internal/sqlstore"
	"github.com/pairdb/coordinator/coord"
)

const defaultBusyTimeout = 5 * time.Second

// Options configure a Store.
type Options struct {
	// Path names the database file. Open creates the file and missing directories.
	Path string
	// BusyTimeout is how long a call waits at most while other processes write. The default is 5 seconds.
	BusyTimeout time.Duration

	later []sqlstore.Migration // later has additional schema migrations, for tests.
}

// Store keeps metadata in an SQLite file. Except for leases, a change is synced to disk before the call
// returns. Store is safe for concurrent use.
type Store struct {
	*sqlstore.Store
	db     *database
	path   string // path is absolute and has no symbolic links.
	closed atomic.Bool
}

func dialect(schema sqlstore.Schema) sqlstore.Dialect {
	return sqlstore.Dialect{
		Schema:   schema,
		Now:      nowParameter,
		Greater:  "max",
		Rejected: isRejected,
	}
}

// Open opens or creates the metadata file. Processes that open the file at the same time wait for each other until
// ctx ends. The error wraps coord.ErrMetadataUnavailable if another attempt may succeed. A file of another kind and
// metadata of a newer release are permanent errors.
func Open(ctx context.Context, opts Options) (*Store, error) {
	if opts.Path == "" {
		return nil, errors.New("open metadata: the path of the SQLite file is empty")
	}
	s, err := open(ctx, opts)
	if err != nil {
		return nil, fmt.Errorf("open metadata %s: %w", opts.Path, err)
	}
	return s, nil
}

func open(ctx context.Context, opts Options) (*Store, error) {
	if opts.BusyTimeout < 0 {
		return nil, fmt.Errorf("busy timeout %v is negative", opts.BusyTimeout)
	}
	opts.BusyTimeout = cmp.Or(opts.BusyTimeout, defaultBusyTimeout)
	path, err := locate(opts.Path)
	if err != nil {
		return nil, err
	}
	var db database
	if db.write, err = connect(path, opts.BusyTimeout, 1, "_txlock", "immediate"); err != nil {
		return nil, err
	}
	if db.read, err = connect(path, opts.BusyTimeout, readers, "_query_only", "on"); err != nil {
		return nil, errors.Join(err, db.write.Close())
	}
	schema := newSchema(opts.later...)
	s := &Store{Store: sqlstore.New(&db, dialect(schema)), db: &db, path: path}
	if err := s.setUp(ctx, schema); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

// locate creates the directory of a database and returns the file's path without symbolic links, so that all
// processes use the same lock files, whichever name a process has for the database.
func locate(path string) (string, error) {
	path, err := filepath.Abs(path)
	if err != nil {
		return "", err
	}
	dir, name := filepath.Split(path)
	if err := makeDir(filepath.Clean(dir)); err != nil {
		return "", err
	}
	if dir, err = filepath.EvalSymlinks(dir); err != nil {
		return "", err
	}
	path = filepath.Join(dir, name)
	if _, err := os.Lstat(path); errors.Is(err, fs.ErrNotExist) {
		return path, nil
	}
	if path, err = filepath.EvalSymlinks(path); err != nil {
		return "", err
	}
	// The database file is not opened here: closing a descriptor would release the locks of other Stores
	// in this process.
	switch info, err := os.Stat(path); {
	case err != nil:
		return "", err
	case info.IsDir():
		return "", fmt.Errorf("%s is a directory, expected an SQLite database file or none yet", path)
	case !info.Mode().IsRegular():
		return "", fmt.Errorf("%s is not a regular file (%v), expected an SQLite database file or none yet",
			path, info.Mode().Type())
	}
	return path, nil
}

// makeDir makes a directory and all missing parents, and syncs the new directory entries. Without the sync,
// a power cut could remove a database whose own writes were synced.
func makeDir(dir string) error {
	switch info, err := os.Stat(dir); {
	case err == nil && info.IsDir():
		return nil
	case err == nil:
		return fmt.Errorf("%s is not a directory, expected the database's directory", dir)
	case !errors.Is(err, fs.ErrNotExist):
		return err
	}
	parent := filepath.Dir(dir)
	if err := makeDir(parent); err != nil {
		return err
	}
	if err := os.Mkdir(dir, 0o750); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	f, err := os.Open(parent)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}

// setUp checks that the file is PairDB metadata, and creates or migrates the tables. A lock admits one process at a
// time, because SQLite fails instead of waiting if two processes switch a file to a write-ahead log at once.
func (s *Store) setUp(ctx context.Context, schema sqlstore.Schema) (err error) {
	path := s.path + ".setup.lock"
	lock, err := lockFile(ctx, path)
	if errors.Is(err, errLocked) {
		return fmt.Errorf("%w: another process sets up the file and holds %s: %w",
			coord.ErrMetadataUnavailable, path, ctx.Err())
	}
	if err != nil {
		return failed(ctx, "lock "+path, err)
	}
	defer func() {
		if unlockErr := lock.Unlock(); unlockErr != nil {
			err = errors.Join(err, fmt.Errorf("unlock %s: %w", path, unlockErr))
		}
	}()

	// This check comes before the first write, so that another program's database stays as it is.
	if err := s.checkApplication(ctx); err != nil {
		return err
	}

	var mode string
	if err := s.db.write.QueryRowContext(ctx, "PRAGMA journal_mode = WAL").Scan(&mode); err != nil {
		return failed(ctx, "switch to a write-ahead log", err)
	}
	if mode != "wal" {
		return fmt.Errorf(
			"switch to a write-ahead log: SQLite keeps journal mode %q, expected wal; is the file on a local disk?",
			mode)
	}

	return failed(ctx, "set up tables", s.db.Update(ctx, schema.Open))
}

// Close rejects new calls and lets the calls in flight finish. Node ids stay held until Identity.Release is called
// or the process ends.
func (s *Store) Close() error {
	s.closed.Store(true)
	if err := errors.Join(s.db.read.Close(), s.db.write.Close()); err != nil {
		return fmt.Errorf("close metadata %s: %w", s.path, err)
	}
	return nil
}
