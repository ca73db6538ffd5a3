// Package backuptest builds backup files and stores for the tests of the packages beside it.
//
// The command "go test ./ops/internal/backup/merge ./ops/internal/backup/undo" tests this package.
package backuptest

import (
	"bytes"
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/headcodec"
	"github.com/pairdb/coordinator/ops/internal/backup/format"
	"github.com/pairdb/coordinator/ops/internal/backup/objectstore"
	"github.com/pairdb/coordinator/ops/internal/progress"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/ring"
)

// Head returns the encoded head of a version.
func Head(timestamp int64, tombstone bool) []byte {
	return headcodec.AppendHead(nil, &coord.Head{
		Timestamp: timestamp,
		Writer:    coord.Writer{ID: "c1", Incarnation: 3},
		Clock:     coord.Clock{}.With("c1", 7, timestamp),
		Tombstone: tombstone,
	})
}

// Step is a call of a Writer's method.
type Step func(*format.Writer) error

// EndFile is the last step of a file.
func EndFile(w *format.Writer) error { return w.End(nil) }

// Written returns the file that the steps write.
func Written(t testing.TB, c *format.Contents, steps []Step) []byte {
	t.Helper()
	var out bytes.Buffer
	w, err := format.NewWriter(&out, c)
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range steps {
		if err := s(w); err != nil {
			t.Fatal(err)
		}
	}
	return out.Bytes()
}

// Readers returns a reader for each file.
func Readers(t testing.TB, files [][]byte) (all []format.Blocks) {
	for _, f := range files {
		all = append(all, must.Value(format.NewReader(bytes.NewReader(f)))(t))
	}
	return all
}

// TaggedFile writes keys in the order of the rule tag, all with one value. The file names the rule partitionBy.
func TaggedFile(t *testing.T, partitionBy string, moment, value int64, keys []string) []byte {
	p := ring.Partitioner{Tenant: "t", Rule: ring.ByTag}
	var versions []*format.Version
	for _, key := range keys {
		versions = append(versions, &format.Version{Key: key, Head: Head(value, false), Value: fmt.Append(nil, value)})
	}
	slices.SortFunc(versions, func(a, b *format.Version) int {
		return cmp.Or(cmp.Compare(p.Token(a.Key), p.Token(b.Key)), cmp.Compare(a.Key, b.Key))
	})
	return Written(t, &format.Contents{Tenants: []string{"t"}, Moment: moment, Partitioned: partitionBy != ""}, []Step{
		func(w *format.Writer) error { return w.Tenant(&format.Tenant{ID: "t", PartitionBy: partitionBy}) },
		func(w *format.Writer) error { return w.Versions(&format.Versions{Versions: versions}) },
		func(w *format.Writer) error { return w.TenantEnd(false) },
		EndFile,
	})
}

// Held is what a backup or the cluster holds of the key "k". The zero value is no version.
type Held coord.KeyVersion

// Wrote returns a version with a timestamp. The empty value stands for a deletion.
func Wrote(at int64, value string) (h Held) {
	h.Version.Head = coord.Head{Timestamp: at, Writer: coord.Writer{ID: "c"}, Tombstone: value == ""}
	h.Version.Value = []byte(value)
	return h
}

// AsUndecided returns the version as a backup holds it while its write may still fail.
func (h Held) AsUndecided() Held {
	h.Undecided = true
	return h
}

// ProposedAgain returns the same change under a later timestamp.
func (h Held) ProposedAgain(at int64) Held {
	h.Version.History = h.Version.Repeated()
	h.Version.Timestamp = at
	return h
}

// Until returns the version with an expiry time.
func (h Held) Until(t time.Time) Held {
	h.Version.Expires = t.UnixNano()
	return h
}

// Save writes a full backup without an index, in which the tenant "shop" has the version, and returns the path.
func (h Held) Save(t *testing.T, moment time.Time) string {
	return h.save(t, moment, &format.Tenant{ID: "shop", Keyspace: "shop"}, false)
}

// SaveIn is like Save for a backup with an index, and for any tenant.
func (h Held) SaveIn(t *testing.T, moment time.Time, tenant format.Tenant) string {
	return h.save(t, moment, &tenant, true)
}

func (h Held) save(t *testing.T, moment time.Time, tenant *format.Tenant, indexed bool) string {
	block := new(format.Versions)
	if v := h.Version; v.Exists() {
		block.Versions = []*format.Version{
			{Key: "k", Head: headcodec.AppendHead(nil, &v.Head), Value: v.Value, Undecided: h.Undecided},
		}
	}
	contents := &format.Contents{
		ID: moment.String(), Tenants: []string{tenant.ID}, Moment: moment.UnixMilli(), Indexed: indexed,
	}
	file := Written(t, contents, []Step{
		func(w *format.Writer) error { return w.Tenant(tenant) },
		func(w *format.Writer) error { return w.Versions(block) },
		func(w *format.Writer) error { return w.TenantEnd(false) },
		EndFile,
	})
	path := filepath.Join(t.TempDir(), "backup")
	must.Succeed(t, os.WriteFile(path, file, 0o600))
	return path
}

// Transcript is a progress.Reporter that keeps its messages.
type Transcript struct {
	progress.Silent
	Text string
}

func (t *Transcript) Printf(format string, args ...any) { t.Text += fmt.Sprintf(format, args...) }

// EmptyStore returns a store in a temporary directory.
func EmptyStore(t *testing.T) objectstore.Store {
	return must.Value(objectstore.Open(t.Context(), t.TempDir(), time.Minute))(t)
}
