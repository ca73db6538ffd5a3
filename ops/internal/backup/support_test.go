package backup

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/headcodec"
	"github.com/pairdb/coordinator/ops/internal/progress"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/ring"
)

// head returns the encoded head of a version.
func head(timestamp int64, tombstone bool) []byte {
	return headcodec.AppendHead(nil, &coord.Head{
		Timestamp: timestamp,
		Writer:    coord.Writer{ID: "c1", Incarnation: 3},
		Clock:     coord.Clock{}.With("c1", 7, timestamp),
		Tombstone: tombstone,
	})
}

// step is a call of a Writer's method.
type step func(*Writer) error

// end is the last step of a file.
func end(w *Writer) error { return w.End(nil) }

// written returns the file that the steps write.
func written(t testing.TB, c *Contents, steps []step) []byte {
	t.Helper()
	var out bytes.Buffer
	w, err := NewWriter(&out, c)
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

// readers returns a reader for each file.
func readers(files [][]byte) (all []io.Reader) {
	for _, f := range files {
		all = append(all, bytes.NewReader(f))
	}
	return all
}

// taggedFile writes keys in the order of the rule tag, all with one value. The file names the rule partitionBy.
func taggedFile(t *testing.T, partitionBy string, moment, value int64, keys []string) []byte {
	p := ring.Partitioner{Tenant: "t", Rule: ring.ByTag}
	var versions []*Version
	for _, key := range keys {
		versions = append(versions, &Version{Key: key, Head: head(value, false), Value: fmt.Append(nil, value)})
	}
	slices.SortFunc(versions, func(a, b *Version) int {
		return cmp.Or(cmp.Compare(p.Token(a.Key), p.Token(b.Key)), cmp.Compare(a.Key, b.Key))
	})
	return written(t, &Contents{Tenants: []string{"t"}, Moment: moment, Partitioned: partitionBy != ""}, []step{
		func(w *Writer) error { return w.Tenant(&Tenant{ID: "t", PartitionBy: partitionBy}) },
		func(w *Writer) error { return w.Versions(&Versions{Versions: versions}) },
		func(w *Writer) error { return w.TenantEnd(false) },
		end,
	})
}

// held is what a backup or the cluster holds of the key "k". The zero value is no version.
type held coord.KeyVersion

// wrote returns a version with a timestamp. The empty value stands for a deletion.
func wrote(at int64, value string) (h held) {
	h.Version.Head = coord.Head{Timestamp: at, Writer: coord.Writer{ID: "c"}, Tombstone: value == ""}
	h.Version.Value = []byte(value)
	return h
}

// undecided returns the version as a backup holds it while its write may still fail.
func (h held) undecided() held {
	h.Undecided = true
	return h
}

// proposedAgain returns the same change under a later timestamp.
func (h held) proposedAgain(at int64) held {
	h.Version.History = h.Version.Repeated()
	h.Version.Timestamp = at
	return h
}

// until returns the version with an expiry time.
func (h held) until(t time.Time) held {
	h.Version.Expires = t.UnixNano()
	return h
}

// save writes a full backup in which the tenant "shop" has the version, and returns the path.
func (h held) save(t *testing.T, moment time.Time) string {
	block := new(Versions)
	if v := h.Version; v.Exists() {
		block.Versions = []*Version{
			{Key: "k", Head: headcodec.AppendHead(nil, &v.Head), Value: v.Value, Undecided: h.Undecided},
		}
	}
	file := written(t, &Contents{ID: moment.String(), Tenants: []string{"shop"}, Moment: moment.UnixMilli()}, []step{
		func(w *Writer) error { return w.Tenant(&Tenant{ID: "shop", Keyspace: "shop"}) },
		func(w *Writer) error { return w.Versions(block) },
		func(w *Writer) error { return w.TenantEnd(false) },
		end,
	})
	path := filepath.Join(t.TempDir(), "backup")
	must.Succeed(t, os.WriteFile(path, file, 0o600))
	return path
}

// transcript is a progress.Reporter that keeps its messages.
type transcript struct {
	progress.Silent
	text string
}

func (t *transcript) Printf(format string, args ...any) { t.text += fmt.Sprintf(format, args...) }

// EmptyStore returns a store in a temporary directory.
func EmptyStore(t *testing.T) Store {
	return must.Value(OpenStore(t.Context(), t.TempDir(), time.Minute))(t)
}
