package merge

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/ops/internal/backup/backuptest"
	"github.com/pairdb/coordinator/ops/internal/backup/format"
	"github.com/pairdb/coordinator/ring"
)

// stored is a key of a test: tenant, key and timestamp. A negative timestamp is that of a deletion.
type stored struct {
	tenant, key string
	at          int64
}

// fileOf writes a file with tenants, which were created at the given times.
func fileOf(t *testing.T, created map[string]int64, all ...stored) []byte {
	t.Helper()
	return fileAt(t, 0, created, all...)
}

// fileAt is like fileOf, but writes format 3 unless the moment is 0.
func fileAt(t *testing.T, moment int64, created map[string]int64, all ...stored) []byte {
	t.Helper()
	var ids []string
	for id := range created {
		ids = append(ids, id)
	}
	slices.Sort(ids)
	slices.SortFunc(all, func(a, b stored) int {
		return cmp.Compare(ring.Partitioner{Tenant: a.tenant}.Token(a.key),
			ring.Partitioner{Tenant: b.tenant}.Token(b.key))
	})
	var steps []backuptest.Step
	for _, id := range ids {
		tenant := &format.Tenant{ID: id, CreatedAt: created[id]}
		steps = append(steps, func(w *format.Writer) error { return w.Tenant(tenant) })
		for _, s := range all {
			if s.tenant != id {
				continue
			}
			v := &format.Version{Key: s.key, Head: backuptest.Head(max(s.at, -s.at), s.at < 0)}
			if s.at > 0 {
				v.Value = fmt.Append(nil, s.at)
			}
			block := &format.Versions{Versions: []*format.Version{v}}
			steps = append(steps, func(w *format.Writer) error { return w.Versions(block) })
		}
		steps = append(steps, func(w *format.Writer) error { return w.TenantEnd(false) })
	}
	return backuptest.Written(t, &format.Contents{Tenants: ids, Moment: moment}, append(steps, backuptest.EndFile))
}

// chained returns what a chain of files contains.
func chained(t *testing.T, ids []string, files ...[]byte) string {
	t.Helper()
	c := NewChain(backuptest.Readers(t, files)...)
	var out []string
	for _, id := range ids {
		if _, err := c.Tenant(id); err != nil {
			t.Fatal(err)
		}
		for {
			part, err := c.Next()
			if err != nil {
				t.Fatal(err)
			}
			if len(part) == 0 {
				break
			}
			for _, v := range part {
				out = append(out, fmt.Sprintf("%s/%s=%s", id, v.Key, v.Value))
			}
		}
	}
	slices.Sort(out)
	return strings.Join(out, " ")
}

func TestChainHasTheNewestOfEachKey(t *testing.T) {
	both := map[string]int64{"a": 1, "b": 1}
	full := fileOf(t, both, stored{"a", "same", 1}, stored{"a", "changed", 1}, stored{"a", "deleted", 1},
		stored{"b", "same", 1}, stored{"a", "ahead", 9})
	second := fileOf(t, both, stored{"a", "changed", 2}, stored{"a", "deleted", -2}, stored{"a", "created", 2},
		stored{"a", "ahead", 2})
	third := fileOf(t, both, stored{"a", "changed", 3}, stored{"b", "created", 3})
	ids := []string{"a", "b"}
	got := chained(t, ids, full, second,
		third)
	want := "a/ahead=9 a/changed=3 a/created=2 a/deleted= a/same=1 b/created=3 b/same=1"
	if got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
	if got, want := chained(t, ids[1:], full, second, third), "b/created=3 b/same=1"; got != want {
		t.Errorf("only the second tenant:\ngot  %s\nwant %s", got, want)
	}
}

func TestLastSnapshotOfAKeyWins(t *testing.T) {
	a := map[string]int64{"a": 1}
	full := fileAt(t, 1, a, stored{"a", "same", 1}, stored{"a", "failed", 9}, stored{"a", "aborted", 9})
	second := fileAt(t, 2, a, stored{"a", "failed", 2}, stored{"a", "aborted", -1})
	got := chained(t, []string{"a"}, full, second, fileAt(t, 3, a))
	want := "a/aborted= a/failed=2 a/same=1"
	if got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

// A tenant that was deleted and created again has nothing of the earlier one.
func TestChainWithTenantsThatChange(t *testing.T) {
	full := fileOf(t, map[string]int64{"again": 1, "gone": 1}, stored{"again", "old", 1}, stored{"gone", "k", 1})
	second := fileOf(t, map[string]int64{"again": 2, "new": 2}, stored{"again", "k", 2}, stored{"new", "k", 2})
	third := fileOf(t, map[string]int64{"again": 2, "new": 2}, stored{"again", "k", 3})
	if got, want := chained(t, []string{"again", "new"}, full, second, third), "again/k=3 new/k=2"; got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

func TestChainTellsTenantsApartByKeyspace(t *testing.T) {
	file := func(keyspace, key string) []byte {
		return backuptest.Written(t, &format.Contents{Tenants: []string{"a"}}, []backuptest.Step{
			func(w *format.Writer) error {
				return w.Tenant(&format.Tenant{ID: "a", CreatedAt: 1, Keyspace: keyspace})
			},
			func(w *format.Writer) error {
				v := &format.Version{Key: key, Head: backuptest.Head(1, false)}
				return w.Versions(&format.Versions{Versions: []*format.Version{v}})
			},
			func(w *format.Writer) error { return w.TenantEnd(false) },
			backuptest.EndFile,
		})
	}
	for earlier, want := range map[string]string{"first": "a/new=", "second": "a/new= a/old="} {
		if got := chained(t, []string{"a"}, file(earlier, "old"), file("second", "new")); got != want {
			t.Errorf("after keyspace %q: got %s, want %s", earlier, got, want)
		}
	}
}

// Parts are small enough for a request, whatever the sizes of the blocks.
func TestChainInParts(t *testing.T) {
	var all []stored
	for i := range 2 * PartVersions {
		all = append(all, stored{"a", fmt.Sprint(i), 1})
	}
	c := NewChain(backuptest.Readers(t, [][]byte{fileOf(t, map[string]int64{"a": 1}, all...)})...)
	if _, err := c.Tenant("a"); err != nil {
		t.Fatal(err)
	}
	for _, want := range []int{PartVersions, PartVersions, 0} {
		if part, err := c.Next(); err != nil || len(part) != want {
			t.Errorf("a part has %d versions, error %v, want %d", len(part), err, want)
		}
	}
	if _, err := c.Tenant("b"); err == nil {
		t.Error("a tenant that the file does not contain was found")
	}
}
