package cluster

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/internal/table"
	"github.com/pairdb/coordinator/ring"
)

// disk is a file system whose write-ahead log can stall, or be slow.
type disk struct {
	vfs.FS
	size  atomic.Pointer[diskSize] // size is nil until Node.LimitDisk.
	read  atomic.Int64             // read counts the bytes that were read from tables.
	wrote atomic.Int64             // wrote counts the bytes that were written to tables.
	delay atomic.Int64             // delay is the duration of a sync of the log.

	mu      sync.Mutex
	resumed chan struct{} // nil unless the disk is stalled
}

// diskSize is the room for the node's files, and what other programs use, in bytes.
type diskSize struct{ room, others int64 }

// Reserve returns the free space below which the node rejects new data.
func (n *Node) Reserve() int64 { return 2 * n.cluster.config.MemoryBytes }

// LimitDisk gives the disk a size until the node crashes, so that the free space follows the node's files. The
// arguments are the bytes that are now free beyond the node's reserve, and the share of the disk that is now used.
func (n *Node) LimitDisk(spare int64, used float64) {
	free := n.Reserve() + spare
	own := n.DiskBytes()
	n.running.Load().disk.size.Store(&diskSize{own + free, max(int64(float64(free)*used/(1-used))-own, 0)})
}

func (d *disk) GetDiskUsage(path string) (vfs.DiskUsage, error) {
	size := d.size.Load()
	if size == nil {
		return d.FS.GetDiskUsage(path)
	}
	names, err := d.List("/")
	var own int64
	for _, name := range names {
		if info, err := d.Stat(name); err == nil { // A compaction may have removed the file.
			own += info.Size()
		}
	}
	return vfs.DiskUsage{AvailBytes: uint64(max(size.room-own, 0)), UsedBytes: uint64(size.others + own)}, err
}

// waitsForSyncs reports whether a request may read any key, and so waits for a stalled disk.
func waitsForSyncs(req coord.NodeRequest) bool {
	switch req.(type) {
	case coord.ScanRequest, coord.ListRequest, coord.ClaimRangeRequest, coord.EndClaimsRequest, coord.GarbageRequest,
		coord.JournalRequest, coord.IncarnationRequest, coord.ChecksumRequest, coord.ChangesRequest,
		coord.StripRequest, coord.ClearRequest, coord.DiscardRequest, coord.HideRequest, coord.IndexRequest,
		coord.CheckRequest, coord.ReportRequest, coord.DoubtRequest, coord.WalkRequest:
		return true
	}
	return false
}

func (d *disk) stall() (changed bool) {
	// Virtual time advances only after the commits that an earlier stall has delayed are synced.
	time.Sleep(time.Nanosecond)
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.resumed != nil {
		return false
	}
	d.resumed = make(chan struct{})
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

// endOfStall returns a channel that is closed when the disk resumes, or nil if the disk is not stalled.
func (d *disk) endOfStall() <-chan struct{} {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.resumed
}

// TableBytesRead returns how much the node has read from its tables since it started.
func (n *Node) TableBytesRead() int64 { return n.running.Load().disk.read.Load() }

// TableBytesWritten returns how much the node's flushes and compactions have written since it started.
func (n *Node) TableBytesWritten() int64 { return n.running.Load().disk.wrote.Load() }

func (d *disk) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := d.FS.Open(name, opts...)
	if err != nil || !strings.HasSuffix(name, ".sst") {
		return f, err
	}
	return tableFile{f, d}, nil
}

type tableFile struct {
	vfs.File
	disk *disk
}

func (f tableFile) ReadAt(b []byte, offset int64) (int, error) {
	f.disk.read.Add(int64(len(b)))
	return f.File.ReadAt(b, offset)
}

func (f tableFile) Write(b []byte) (int, error) {
	f.disk.wrote.Add(int64(len(b)))
	return f.File.Write(b)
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
	switch {
	case f == nil:
		return nil
	case strings.HasSuffix(name, ".log"):
		return logFile{f, d}
	case strings.HasSuffix(name, ".sst"):
		return tableFile{f, d}
	}
	return f
}

type logFile struct {
	vfs.File
	disk *disk
}

// Sync waits while the disk is stalled or slow, except when the log is being closed. A manual compaction
// does that under a mutex, on which the next commit would stop virtual time.
func (f logFile) Sync() error {
	resumed := f.disk.endOfStall()
	delay := time.Duration(f.disk.delay.Load())
	if (resumed == nil && delay == 0) || bytes.Contains(debug.Stack(), []byte(").Close(")) {
		return f.File.Sync()
	}

	if resumed != nil {
		<-resumed
	}
	time.Sleep(delay)
	return f.File.Sync()
}

func (f logFile) SyncData() error { return f.Sync() }

// LoseLogEnd restarts the node without the second half of its write-ahead log.
func (n *Node) LoseLogEnd() {
	n.Crash()
	n.cluster.Logf("%s loses the end of its log", n.ID)
	name := slices.Max(n.filesEndingIn(".log"))
	content := n.readFile(name)
	n.writeFile(name, content[:len(content)/2])
	n.Start()
}

// Pad writes keys of the node, with values that cannot be compressed, so that records fill
// several blocks of its next table. It returns the value of each key.
func (n *Node) Pad(count int) map[string]string {
	c := n.cluster
	values := map[string]string{}
	for i := 0; len(values) < count; i++ {
		if i == 1000*count {
			c.Fatalf("%s is a replica of only %d of %d keys", n.ID, len(values), i)
		}
		req := coord.WriteRequest{Tenant: Tenant, Key: fmt.Sprint("pad", i), Value: make([]byte, 800), Level: coord.All}
		_, _ = rand.Read(req.Value) // it never fails
		c.Eventually("write "+req.Key, func() error {
			x, err := c.Engine().KV.Explain(c.ctx, Tenant, req.Key, coord.All)
			for _, r := range x.Replicas {
				if r.Node.ID == n.ID {
					values[req.Key] = string(req.Value)
					_, err = c.Engine().KV.Write(c.ctx, coord.Free{}, req)
				}
			}
			return err
		})
	}
	return values
}

// Damage restarts the node with a corrupt block of records in its newest large table: the one with a
// token, or else the nearest. It needs Pad. The node's own state stays intact, so it can start.
// Damage returns when the node has noticed.
func (n *Node) Damage(token ring.Token) {
	n.Restart()                        // writes the log to a table
	time.Sleep(150 * time.Millisecond) // compactions take no virtual time, but wait for a timer
	n.Crash()
	n.corruptTable(token)
	n.Start()
	_, _ = n.scan() // A start does not read the records, and the scrub would take minutes to get there.
	n.cluster.Until(n.ID+" notices the damage", func() bool { return n.Store().Stats().DamagedTables > 0 })
}

func (n *Node) corruptTable(token ring.Token) {
	var unsuitable error
	for _, name := range slices.Backward(slices.Sorted(slices.Values(n.filesEndingIn(".sst")))) {
		content := n.readFile(name)
		at, err := table.Corrupt(content, token)
		if err == nil {
			n.cluster.Logf("%s gets a corrupt block at byte %d of %s", n.ID, at, name)
			n.writeFile(name, content)
			return
		}
		unsuitable = errors.Join(unsuitable, fmt.Errorf("%s: %w", name, err))
	}
	n.cluster.Fatalf("invalid run: no table of %s can be damaged: %v", n.ID, unsuitable)
}

// AwaitHealthy waits until no member has damage, and no migration is left.
func (c *Cluster) AwaitHealthy() {
	c.Eventually("the cluster is healthy", func() error {
		for _, n := range c.Members() {
			// A node that has just started has not noticed its damage yet.
			if _, err := n.scan(); err != nil || n.Store().Stats().DamagedTables > 0 {
				return fmt.Errorf("%s: %w", n.ID, coord.ErrCorrupt)
			}
		}
		t := c.Topology()
		return migrating(&t)
	})
	c.Refresh()
}

// DiskBytes returns the size of all files of the node.
func (n *Node) DiskBytes() (size int64) {
	for _, name := range n.filesEndingIn("") {
		info, err := n.files.Stat(name)
		n.cluster.Must(err)
		size += info.Size()
	}
	return size
}

// FilesContain reports whether any file of the node contains some bytes.
func (n *Node) FilesContain(part []byte) bool {
	return slices.ContainsFunc(n.filesEndingIn(""), func(name string) bool {
		f, err := n.files.Open(name)
		if err != nil {
			return false // A compaction has removed the file.
		}
		defer f.Close()
		content, err := io.ReadAll(f)
		n.cluster.Must(err)
		return bytes.Contains(content, part)
	})
}

func (n *Node) filesEndingIn(suffix string) []string {
	names, err := n.files.List("/")
	n.cluster.Must(err)
	return slices.DeleteFunc(names, func(name string) bool { return !strings.HasSuffix(name, suffix) })
}

func (n *Node) readFile(name string) []byte {
	f, err := n.files.Open(name)
	n.cluster.Must(err)
	defer f.Close()
	content, err := io.ReadAll(f)
	n.cluster.Must(err)
	return content
}

// writeFile replaces a file, durably.
func (n *Node) writeFile(name string, content []byte) {
	f, err := n.files.Create(name, vfs.WriteCategoryUnspecified)
	n.cluster.Must(err)
	_, err = f.Write(content)
	n.cluster.Must(errors.Join(err, f.Sync(), f.Close()))
	dir, err := n.files.OpenDir("/")
	n.cluster.Must(err)
	n.cluster.Must(errors.Join(dir.Sync(), dir.Close()))
}
