// Package lasttopology keeps a coordinator's last topology in a file, so that the next process finds the storage
// nodes without the metadata store. The file only names nodes to ask, so an old or a missing file is safe.
package lasttopology

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"

	"github.com/pairdb/coordinator/coord"
)

// File is the file topology.json in a data directory, and is safe for concurrent use.
type File struct {
	path string
	warn func(error)

	mu      sync.Mutex
	next    *coord.Topology // next is the newest topology that awaits writing, or nil.
	writing bool
	writer  sync.WaitGroup
}

// Open returns the file of a data directory, and the topology in the file. The topology is zero if the file is
// missing or damaged. The callback warn gets the errors of reading and writing, none of which stops a coordinator.
func Open(dir string, warn func(error)) (*File, coord.Topology) {
	f := &File{path: filepath.Join(dir, "topology.json"), warn: warn}
	data, err := os.ReadFile(f.path)
	if err == nil {
		var t coord.Topology
		if t, err = coord.DecodeTopology(data); err == nil {
			return f, t
		}
	}
	if !errors.Is(err, fs.ErrNotExist) {
		warn(fmt.Errorf("ignore %s: %w", f.path, err))
	}
	return f, coord.Topology{}
}

// Keep replaces the file in the background, so that a slow disk delays no request. A topology without nodes, such as
// that of an empty store, is ignored.
func (f *File) Keep(t coord.Topology) {
	if len(t.Nodes) == 0 {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.next = &t; !f.writing {
		f.writing = true
		f.writer.Go(f.drain)
	}
}

func (f *File) drain() {
	for {
		f.mu.Lock()
		t := f.next
		f.next, f.writing = nil, t != nil
		f.mu.Unlock()
		if t == nil {
			return
		}
		if err := f.write(t); err != nil {
			f.warn(fmt.Errorf("write %s: %w", f.path, err))
		}
	}
}

// write replaces the file atomically. The directory is not synced, because the previous file is good enough.
func (f *File) write(t *coord.Topology) error {
	data, err := t.Encode()
	if err = errors.Join(err, os.MkdirAll(filepath.Dir(f.path), 0o700)); err != nil {
		return err
	}
	out, err := os.OpenFile(f.path+".new", os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = out.Write(data)
	if err = errors.Join(err, out.Sync(), out.Close()); err != nil {
		return err
	}
	return os.Rename(out.Name(), f.path)
}

// Close waits until the last topology is written. Keep must not be called during or after Close.
func (f *File) Close() error {
	f.writer.Wait()
	return nil
}
