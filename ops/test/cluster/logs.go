package cluster

import (
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// openLogs makes the syncs of a node's write-ahead logs cheap. A vfs.MemFS copies the whole file at each sync. So a
// log hands only synced bytes to its file, and the file itself is synced when the log is closed or the disk is cloned.
type openLogs struct {
	mu   sync.Mutex // mu also guards the fields of the logs.
	logs []*bufferedLog

	written atomic.Int64 // written counts the bytes of all logs.
}

// crashClone returns a copy of the files, with exactly the data that the node has synced.
func (o *openLogs) crashClone(files *vfs.MemFS) *vfs.MemFS {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, log := range o.logs {
		_ = log.File.Sync() // It never fails in memory.
	}
	return files.CrashClone(vfs.CrashCloneCfg{})
}

// bufferingFS is a file system whose write-ahead logs belong to an openLogs.
type bufferingFS struct {
	vfs.FS
	open *openLogs
}

func (fs bufferingFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := fs.FS.Create(name, category)
	return fs.open.wrap(name, f), err
}

func (fs bufferingFS) ReuseForWrite(old, name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := fs.FS.ReuseForWrite(old, name, category)
	return fs.open.wrap(name, f), err
}

func (o *openLogs) wrap(name string, f vfs.File) vfs.File {
	if f == nil || !strings.HasSuffix(name, ".log") {
		return f
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	log := &bufferedLog{File: f, open: o}
	o.logs = append(o.logs, log)
	return log
}

type bufferedLog struct {
	vfs.File
	open     *openLogs
	unsynced []byte
}

func (l *bufferedLog) Write(p []byte) (int, error) {
	l.open.mu.Lock()
	defer l.open.mu.Unlock()
	l.unsynced = append(l.unsynced, p...)
	l.open.written.Add(int64(len(p)))
	return len(p), nil
}

func (l *bufferedLog) Sync() error {
	l.open.mu.Lock()
	defer l.open.mu.Unlock()
	_, err := l.File.Write(l.unsynced)
	l.unsynced = l.unsynced[:0]
	return err
}

func (l *bufferedLog) SyncData() error { return l.Sync() }

func (l *bufferedLog) Close() error {
	l.open.mu.Lock()
	defer l.open.mu.Unlock()
	l.open.logs = slices.DeleteFunc(l.open.logs, func(other *bufferedLog) bool { return other == l })

	// The sync comes first, so that a crash still loses the rest.
	syncErr := l.File.Sync()
	_, writeErr := l.File.Write(l.unsynced)
	return errors.Join(syncErr, writeErr, l.File.Close())
}
