package pebble

import (
	"errors"
	"fmt"
	iofs "io/fs"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/pairdb/coordinator/backends/pebble/internal/space"
	"github.com/pairdb/coordinator/coord/mutant"
)

// files is the file system that Pebble works on. Pebble never sees a failed write: it would
// end the process or panic.
//
// If the disk is full, the ballast makes room. When it is used up, flushes and compactions wait
// for space, and the node can still be read. Any other error freezes the files: from then on,
// changes are dropped and reported to Pebble as successful, and the node acknowledges nothing
// that was committed since. The directory stays as if the process had been killed at that
// moment. The next opening recovers it as usual.
type files struct {
	vfs.FS
	// sync makes a commit wait for the disk. Without it, a commit is handed to the
	// operating system. Pebble's own NoSync would leave it in the process.
	sync bool
	// must makes the commit in progress wait for the disk in any case.
	must atomic.Bool
	// running is false while the node is being opened or closed. Then a full disk is an
	// error like others.
	running atomic.Bool
	full    func(error) // called each time that the disk has no space for a write
	ballast *space.Ballast

	freezing sync.Once
	frozen   chan struct{}
	cause    error // set before frozen is closed

	// inconsistent is set when Pebble gave up on its own state. It must not be used or
	// closed then.
	inconsistent atomic.Bool
}

func newFiles(fs vfs.FS, dir string, sync bool) *files {
	return &files{FS: fs, sync: sync, ballast: space.NewBallast(fs, dir), frozen: make(chan struct{})}
}

func (fs *files) freeze(cause error) {
	fs.freezing.Do(func() {
		fs.cause = cause
		close(fs.frozen)
	})
}

// failure returns why the files are frozen, or nil.
func (fs *files) failure() error {
	select {
	case <-fs.frozen:
		return fs.cause
	default:
		return nil
	}
}

// retryAfter is the delay before a failed operation is retried.
const retryAfter = time.Second

// change runs do, which changes the named file, unless the files are frozen. If the disk is
// full, it repeats do once the ballast is gone, and then again and again. It does not wait for
// space for a log: commits would wait, and reads for them.
func (fs *files) change(name string, do func() error) {
	for fs.failure() == nil {
		err := do()
		if err == nil {
			return
		}
		if path := (*iofs.PathError)(nil); errors.As(err, &path) {
			err = path.Err
		}
		err = fmt.Errorf("write %s: %w", name, err)
		if space.IsFull(err) && fs.ballast.Release() {
			fs.full(err)
			continue
		}
		if !space.IsFull(err) || isLog(name) || !fs.running.Load() {
			fs.freeze(err)
			return
		}
		fs.full(err)
		time.Sleep(retryAfter)
	}
}

// settle is change for what must not be repeated: after a failed sync, the system may have
// dropped the data.
func (fs *files) settle(name string, do func() error) {
	if fs.failure() != nil {
		return
	}
	if err := do(); err != nil {
		fs.freeze(fmt.Errorf("sync %s: %w", name, err))
	}
}

func isLog(name string) bool { return strings.HasSuffix(name, ".log") }

// create runs do, which creates the named file.
func (fs *files) create(name string, do func() (vfs.File, error)) (vfs.File, error) {
	var f vfs.File
	fs.change(name, func() error {
		created, err := do()
		if err == nil {
			f = created
		}
		return err
	})
	if f == nil { // the files are frozen
		var err error
		if f, err = vfs.NewMem().Create("dropped", vfs.WriteCategoryUnspecified); err != nil {
			return nil, err
		}
	}
	return file{f, fs, name}, nil
}

// Create implements vfs.FS.
func (fs *files) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	return fs.create(name, func() (vfs.File, error) { return fs.FS.Create(name, c) })
}

// ReuseForWrite implements vfs.FS.
func (fs *files) ReuseForWrite(old, name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	return fs.create(name, func() (vfs.File, error) { return fs.FS.ReuseForWrite(old, name, c) })
}

// OpenDir implements vfs.FS. A directory is opened to be synced.
func (fs *files) OpenDir(name string) (vfs.File, error) {
	f, err := fs.FS.OpenDir(name)
	if err != nil {
		return nil, err
	}
	return file{f, fs, name}, nil
}

// Rename implements vfs.FS.
func (fs *files) Rename(old, name string) error {
	fs.change(name, func() error { return fs.FS.Rename(old, name) })
	return nil
}

// Remove implements vfs.FS. Pebble tolerates files that it cannot remove.
func (fs *files) Remove(name string) error {
	if fs.failure() != nil {
		return nil
	}
	return fs.FS.Remove(name)
}

// Unwrap implements vfs.FS.
func (fs *files) Unwrap() vfs.FS { return fs.FS }

// file is a file that Pebble writes, or a directory that it syncs.
type file struct {
	vfs.File
	fs   *files
	name string
}

func (f file) Write(b []byte) (int, error) {
	written := 0
	f.fs.change(f.name, func() error {
		n, err := f.File.Write(b[written:])
		written += n
		return err
	})
	return len(b), nil
}

// Preallocate takes space for later writes, which succeed without it if there is less.
func (f file) Preallocate(offset, length int64) error {
	f.fs.change(f.name, func() error {
		if err := f.File.Preallocate(offset, length); !space.IsFull(err) {
			return err
		}
		return nil
	})
	return nil
}

func (f file) Sync() error {
	f.wait(f.File.Sync)
	return nil
}

func (f file) SyncData() error {
	f.wait(f.File.SyncData)
	return nil
}

func (f file) SyncTo(length int64) (full bool, err error) {
	f.wait(func() error {
		full, err = f.File.SyncTo(length)
		return err
	})
	return full && err == nil, nil
}

func (f file) wait(sync func() error) {
	if f.fs.sync && mutant.Planted != mutant.EarlyAck || f.fs.must.Load() || !isLog(f.name) {
		f.fs.settle(f.name, sync)
	}
}

// Close frees the descriptor even if the files are frozen.
func (f file) Close() error {
	err := f.File.Close()
	f.fs.settle(f.name, func() error { return err })
	return nil
}
