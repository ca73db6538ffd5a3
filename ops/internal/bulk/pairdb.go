package bulk

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
)

// PairDB merges the storage nodes' data folders of the old PairDB implementation, which this program replaces.
// Each node may have missed writes, so an import needs the folders of all nodes.
type PairDB struct {
	Size    int64        // Size is the total size of the files in bytes.
	Read    atomic.Int64 // Read counts the bytes read so far.
	Tenants []string     // Tenants lists the tenant ids found in the files, sorted, once Load has returned.

	files []string
	parts *partitions
	to    Sink
}

// version is a value or a deletion of a key, as found in a file of a storage node.
type version struct {
	Tenant  string `json:"TenantID"` // In a table, the tenant is a part of Key.
	Key     string
	Value   []byte
	Deleted bool  `json:"IsTombstone,omitempty"` // A commit log has an operation type instead.
	Clock   clock `json:"VectorClock"`
	Time    int64 `json:"Timestamp"` // Time is when the node stored the version, in Unix seconds.
}

// clock is the vector clock of a write.
type clock struct{ Entries []tick }

// tick is one entry of a vector clock: the number of writes through one coordinator.
type tick struct {
	Coordinator string `json:"CoordinatorNodeID"`
	Count       int64  `json:"LogicalTimestamp"`
}

// FindPairDB searches dirs recursively for the commit logs and tables of storage nodes.
func FindPairDB(dirs []string, to Sink) (*PairDB, error) {
	p := &PairDB{to: to}
	for _, dir := range dirs {
		before := len(p.files)
		if err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
			if err != nil || (!isLog(path) && filepath.Ext(path) != ".sst") || !d.Type().IsRegular() {
				return err
			}
			info, err := d.Info()
			if err != nil {
				return err
			}
			p.Size += info.Size()
			p.files = append(p.files, path)
			return nil
		}); err != nil {
			return nil, err
		}
		if len(p.files) == before {
			return nil, fmt.Errorf(
				"%s is not the data folder of a storage node: it contains neither commitlog-*.log nor *.sst", dir)
		}
	}
	return p, nil
}

func isLog(path string) bool {
	name := filepath.Base(path)
	return strings.HasPrefix(name, "commitlog-") && strings.HasSuffix(name, ".log")
}

// Load reads all files and reports damaged entries. The temporary files need about as much space as
// the data folders. The caller must call Close.
func (p *PairDB) Load(ctx context.Context) (err error) {
	if p.parts, err = newPartitions(p.Size); err != nil {
		return err
	}

	for _, path := range p.files {
		if err := p.readFile(ctx, path); err != nil {
			return fmt.Errorf("read %s: %w", path, err)
		}
	}
	return nil
}

// add keeps a version until Each.
func (p *PairDB) add(v *version) error {
	if at, known := slices.BinarySearch(p.Tenants, v.Tenant); !known {
		p.Tenants = slices.Insert(p.Tenants, at, v.Tenant)
	}
	return p.parts.add(v)
}

func (p *PairDB) readFile(ctx context.Context, path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	if isLog(path) {
		return p.readLog(ctx, f)
	}
	return p.readTable(ctx, f)
}

// Each passes the newest value of each key in the old cluster's files to the running import.
func (p *PairDB) Each(ctx context.Context) error {
	return p.parts.each(func(versions []version) error {
		if err := ctx.Err(); err != nil {
			return err
		}
		v := latest(versions)
		if v.Deleted {
			p.to.Skipped("deleted key", v.Tenant+":"+v.Key, 1)
			return nil
		}
		return p.to.Add(Entry{Tenant: v.Tenant, Key: v.Key, Value: v.Value})
	})
}

// Close removes the temporary files.
func (p *PairDB) Close() error {
	if p.parts == nil {
		return nil
	}
	return p.parts.close()
}

// merge adds v to the concurrent versions of a key, and drops the versions that another version supersedes.
func merge(versions []version, v *version) []version {
	for i := range versions {
		old := &versions[i]
		switch {
		case ahead(v.Clock, old.Clock):
		case ahead(old.Clock, v.Clock):
			return versions
		case v.Deleted == old.Deleted && bytes.Equal(v.Value, old.Value):
			// Replicas store the same write at different times.
			// The earliest time is kept, as the best estimate of the write's time.
			old.Time = min(old.Time, v.Time)
			return versions
		}
	}
	versions = slices.DeleteFunc(versions, func(old version) bool {
		return ahead(v.Clock, old.Clock) && !ahead(old.Clock, v.Clock)
	})
	return append(versions, *v)
}

// ahead reports whether some counter is higher in the vector clock a than in b.
// If each clock is ahead of the other, the clocks are concurrent.
func ahead(a, b clock) bool {
	return slices.ContainsFunc(a.Entries, func(t tick) bool { return t.Count > b.count(t.Coordinator) })
}

func (c clock) count(coordinator string) int64 {
	for _, t := range c.Entries {
		if t.Coordinator == coordinator {
			return t.Count
		}
	}
	return 0
}

// latest returns the concurrent version that was stored last. The greater value breaks a tie, so the result
// does not depend on the order of the files.
func latest(versions []version) version {
	return slices.MaxFunc(versions, func(a, b version) int {
		return cmp.Or(cmp.Compare(a.Time, b.Time), bytes.Compare(a.Value, b.Value))
	})
}
