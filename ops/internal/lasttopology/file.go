// Package lasttopology keeps a coordinator's last topology in a file, so that the next process finds the storage
// nodes without the metadata store. The file only names nodes to ask, so an old or a missing file is safe.
package lasttopology

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"

	"github.com/pairdb/coordinator/coord"
)

// Owner describes the coordinator that writes a file. Coordinators of different clusters may share a data directory by
// accident, and must not find each other's nodes. Such coordinators differ in both fields,
// so one equal field is enough.
type Owner struct {
	Store   string `json:"store"`   // Store is the address of the metadata store, without credentials.
	Address string `json:"address"` // Address is where the coordinator listens for clients.
}

type contents struct {
	Owner
	Topology json.RawMessage `json:"topology"`
}

// File is the file topology.json in a data directory, and is safe for concurrent use.
type File struct {
	path  string
	owner Owner
	warn  func(error)

	mu      sync.Mutex
	next    *coord.Topology // next is the newest topology that awaits writing, or nil.
	writing bool
	writer  sync.WaitGroup
}

// Open returns the file of a data directory, and the topology in the file. The topology is zero if the file is
// missing, damaged or another owner's. The callback warn gets the errors of reading and writing.
func Open(dir string, owner Owner, warn func(error)) (*File, coord.Topology) {
	f := &File{path: filepath.Join(dir, "topology.json"), owner: owner, warn: warn}
	t, err := f.read()
	if err == nil {
		return f, t
	}
	if !errors.Is(err, fs.ErrNotExist) {
		warn(fmt.Errorf("ignore %s: %w", f.path, err))
	}
	return f, coord.Topology{}
}

func (f *File) read() (coord.Topology, error) {
	var c contents
	data, err := os.ReadFile(f.path)
	if err = cmp.Or(err, json.Unmarshal(data, &c)); err != nil {
		return coord.Topology{}, err
	}
	if c.Store != f.owner.Store && c.Address != f.owner.Address {
		return coord.Topology{}, fmt.Errorf(
			"the file belongs to the coordinator at %s with the metadata store %s; give each cluster its own data_dir",
			c.Address, c.Store)
	}
	return coord.DecodeTopology(c.Topology)
}

// Keep replaces the file in the background, so that a slow disk delays no request. A topology without nodes, such as
// that of an empty store, is ignored.
func (f *File) Keep(t coord.Topology) {
	if len(t.Nodes) == 0 {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.next = &t
	if !f.writing {
		f.writing = true
		f.writer.Go(f.drain)
	}
}

func (f *File) drain() {
	for {
		f.mu.Lock()
		t := f.next
		f.next = nil
		f.writing = t != nil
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
	if err == nil {
		data, err = json.Marshal(contents{f.owner, data})
	}
	if err = errors.Join(err, os.MkdirAll(filepath.Dir(f.path), 0o700)); err != nil {
		return err
	}
	out, err := os.CreateTemp(filepath.Dir(f.path), "topology-*.new") // Other coordinators may write at the same time.
	if err != nil {
		return err
	}
	defer os.Remove(out.Name())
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
