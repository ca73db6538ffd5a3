package backup

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/ring"
)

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

// Release 0.3.0 receives the keys in the order of the rule, but does not store the rule.
func TestRestoreMergesFilesThatLackTheirRule(t *testing.T) {
	keys := []string{"a", "a{1}", "a{2}", "b{1}", "b{2}", "c{3}", "d{3}", "e{4}"}
	files := [][]byte{taggedFile(t, "", 1, 1, keys), taggedFile(t, "", 2, 2, keys[2:3])}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	r := &restoreJob{reporter: unreported{}}
	for _, file := range files {
		path := filepath.Join(t.TempDir(), "backup")
		must(os.WriteFile(path, file, 0o600))
		r.paths = append(r.paths, path)
		checked, err := r.read(t.Context(), path, func(string, []*Version) {})
		must(err)
		r.files = append(r.files, checked)
	}

	chain, err := NewChain(readers(files)...)
	must(err)
	_, err = r.openTenant(chain, "t")
	must(err)
	merged, err := chain.Next()
	must(err)
	wrong := func(v *Version) bool { return (string(v.Value) == "2") != (v.Key == keys[2]) }
	if len(merged) != len(keys) || slices.ContainsFunc(merged, wrong) {
		t.Errorf("got %v", merged)
	}
}

func TestChainMergesInTheOrderOfTheRule(t *testing.T) {
	// The last two keys have the same token.
	keys := []string{"a", "a{1}", "a{2}", "b{1}", "b{2}", "c{3}", "{p}701cee2164b2", "{p}87cfed9f395c"}
	for _, moment := range []int64{0, 1} {
		full := taggedFile(t, "tag", moment, 1, keys)
		if format := full[len(magic)]; format != formatPartitioned {
			t.Errorf("the file has format %d", format)
		}
		for _, key := range keys {
			want := strings.Replace("t/"+strings.Join(keys, "=1 t/")+"=1", key+"=1", key+"=2", 1)
			if got := chained(t, []string{"t"}, full, taggedFile(t, "tag", moment, 2, []string{key})); got != want {
				t.Errorf("got  %s\nwant %s", got, want)
			}
		}
	}

	c, err := NewChain(readers([][]byte{taggedFile(t, "", 1, 1, keys), taggedFile(t, "", 2, 2, keys[:3])})...)
	if err == nil {
		_, err = c.Tenant("t")
	}
	if err == nil {
		_, err = c.Next()
	}
	if !strings.Contains(fmt.Sprint(err), "out of order") {
		t.Errorf("files without their rule: %v", err)
	}
	if _, err := read(taggedFile(t, "future", 1, 1, keys)); !errors.Is(err, ErrUnknownFormat) {
		t.Errorf("a file with an unknown rule: %v", err)
	}
}
