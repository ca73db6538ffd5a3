package bulk

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// stored is what the folders in testdata/pairdb contain together.
func stored() map[string]string {
	all := map[string]string{
		"shop:missed-by-3": "new", "shop:concurrent": "from coordinator-2, later", "shop:older-after-newer": "newer",
		"blog:post:1:title": "a colon in the key", "blog:bytes": "\x00\x01\xfe\xff",
	}
	for i := range 40 {
		all[fmt.Sprintf("shop:order:%03d", i)] = fmt.Sprintf(`{"order":%d,"note":"%s"}`, i, strings.Repeat("x", 40))
	}
	all["shop:order:003"] = "second version"
	return all
}

func readPairDB(t *testing.T, dirs ...string) *found {
	t.Helper()
	t.Setenv("TMPDIR", t.TempDir())
	f := newFound()
	p, err := FindPairDB(dirs, f)
	if err != nil {
		t.Fatal(err)
	}
	if err := p.Load(t.Context()); err != nil {
		t.Fatal(err)
	}
	if !slices.Equal(p.Tenants, []string{"blog", "shop"}) || p.Read.Load() < p.Size {
		t.Errorf("tenants %q, read %d of %d bytes", p.Tenants, p.Read.Load(), p.Size)
	}
	if err := p.Each(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := p.Close(); err != nil {
		t.Error(err)
	}
	if left, err := os.ReadDir(os.TempDir()); err != nil || len(left) > 0 {
		t.Errorf("temporary files are left: %v, %v", left, err)
	}
	return f
}

func TestReadPairDB(t *testing.T) {
	nodes, err := filepath.Glob("testdata/pairdb/*")
	if err != nil {
		t.Fatal(err)
	}
	for range 2 {
		f := readPairDB(t, nodes...)
		if len(f.damaged) > 0 {
			t.Errorf("damaged: %v", f.damaged)
		}
		f.expect(t, stored(), map[string]int64{})
		slices.Reverse(nodes)
	}
}

func TestNoDataFolder(t *testing.T) {
	_, err := FindPairDB([]string{"testdata/rdb"}, newFound())
	if err == nil || !strings.Contains(err.Error(), "testdata/rdb is not") {
		t.Error(err)
	}
}

// All that is whole is read, and the rest is named.
func TestDamagedPairDB(t *testing.T) {
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS("testdata/pairdb/storage-node-1")); err != nil {
		t.Fatal(err)
	}
	change := func(pattern string, change func([]byte) []byte) (path string) {
		t.Helper()
		found, err := filepath.Glob(filepath.Join(dir, pattern))
		if err != nil || len(found) == 0 {
			t.Fatal(pattern, err)
		}
		b, err := os.ReadFile(found[0])
		if err == nil {
			err = os.WriteFile(found[0], change(b), 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
		return found[0]
	}
	// Only the tables have the first keys now, and only the log the last ones.
	log := change("commitlog/*.log", func(b []byte) []byte {
		lines := slices.Collect(bytes.Lines(b))[29:]
		lines[0] = bytes.Replace(lines[0], []byte("order:029"), []byte("order:999"), 1)
		last := len(lines) - 1
		lines[last] = lines[last][:50]
		return bytes.Join(lines, nil)
	})
	var begins []int // of the entries
	table := change("sstables/l0/*.sst", func(b []byte) []byte {
		for at := 0; at < len(b); at += tableHeader + int(binary.LittleEndian.Uint32(b[at:])) {
			begins = append(begins, at)
		}
		copy(b[begins[4]:], "\xff\xff\xff\x7f")        // its size
		copy(b[begins[7]+30:], "####")                 // its content
		return b[:begins[len(begins)-1]+tableHeader+5] // its end
	})
	f := readPairDB(t, dir)
	where := []string{log + ", line 1"}
	for _, i := range []int{4, 7, len(begins) - 1} {
		where = append(where, fmt.Sprintf("%s, byte %d", table, begins[i]))
	}
	for _, w := range where {
		if f.damaged[w] == nil {
			t.Errorf("%s is not reported", w)
		}
	}
	if len(f.damaged) != len(where) || f.skipped["unfinished write"] != 1 {
		t.Errorf("damaged %v, skipped %v", f.damaged, f.skipped)
	}
	want := stored()
	for _, key := range []string{"shop:order:004", "shop:order:007", "shop:order:028"} {
		delete(want, key)
	}
	want["shop:concurrent"] = "from coordinator-1" // this node has nothing else
	f.skipped = nil
	f.expect(t, want, nil)
}

func TestMerge(t *testing.T) {
	v := func(value string, time, a, b int64) version {
		return version{Value: []byte(value), Time: time, Clock: clock{[]tick{{"a", a}, {"b", b}}}}
	}
	deleted := v("", 3, 2, 0)
	deleted.Deleted = true
	for name, c := range map[string]struct {
		versions []version
		want     string
	}{
		"greater clock":            {[]version{v("old", 9, 1, 0), v("new", 1, 2, 0)}, "new"},
		"later of concurrent ones": {[]version{v("first", 1, 1, 0), v("second", 2, 0, 1)}, "second"},
		"copies that came late": {
			[]version{v("first", 1, 1, 0), v("second", 2, 0, 1), v("first", 3, 1, 0)}, "second",
		},
		"the same second": {[]version{v("x", 1, 1, 0), v("y", 1, 0, 1)}, "y"},
		"deleted":         {[]version{v("old", 9, 1, 0), deleted}, ""},
		"each is later than others": {
			[]version{v("new", 1, 2, 0), v("old", 9, 1, 0), v("concurrent", 5, 0, 1)}, "concurrent",
		},
	} {
		t.Run(name, func(t *testing.T) {
			for _, order := range permutations(c.versions) {
				var merged []version
				for _, v := range order {
					merged = merge(merged, &v)
				}
				if got := latest(merged); string(got.Value) != c.want || got.Deleted != (c.want == "") {
					t.Errorf("%v: %q, want %q", order, got.Value, c.want)
				}
			}
		})
	}
}

func permutations(all []version) [][]version {
	if len(all) < 2 {
		return [][]version{all}
	}
	var orders [][]version
	for i := range all {
		for _, rest := range permutations(slices.Delete(slices.Clone(all), i, i+1)) {
			orders = append(orders, append([]version{all[i]}, rest...))
		}
	}
	return orders
}
