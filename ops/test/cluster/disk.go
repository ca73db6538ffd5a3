package cluster

import (
	"strings"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// disk is a file system whose write-ahead log can stall.
//
// A storage node makes a read of unsynced data wait on a mutex, which would stop
// virtual time. Such reads therefore wait in admit, before they reach the node.
type disk struct {
	vfs.FS

	mu       sync.Mutex
	resumed  chan struct{}   // nil unless the disk is stalled
	unsynced map[string]bool // keys that were written during the stall
}

// access is how a call uses the disk.
type access struct {
	reads, writes string // a key
	everything    bool   // it may read any key
}

func (d *disk) stall() (changed bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.resumed != nil {
		return false
	}
	d.resumed, d.unsynced = make(chan struct{}), map[string]bool{}
	return true
}

func (d *disk) resume() (changed bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.resumed == nil {
		return false
	}
	close(d.resumed)
	d.resumed = nil
	return true
}

// admit waits while the disk is stalled, if the access may read unsynced data.
func (d *disk) admit(a access) {
	for {
		d.mu.Lock()
		resumed := d.resumed
		if resumed != nil && a.writes != "" {
			d.unsynced[a.writes] = true
		}
		waits := resumed != nil && (a.everything || d.unsynced[a.reads])
		d.mu.Unlock()
		if !waits {
			return
		}
		<-resumed
	}
}

func (d *disk) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := d.FS.Create(name, category)
	return d.wrap(name, f), err
}

func (d *disk) ReuseForWrite(old, name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := d.FS.ReuseForWrite(old, name, category)
	return d.wrap(name, f), err
}

func (d *disk) wrap(name string, f vfs.File) vfs.File {
	if f == nil || !strings.HasSuffix(name, ".log") {
		return f
	}
	return logFile{f, d}
}

type logFile struct {
	vfs.File
	disk *disk
}

func (f logFile) Sync() error {
	f.disk.admit(access{everything: true})
	return f.File.Sync()
}

func (f logFile) SyncData() error { return f.Sync() }
