package bulk

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// sample is what the files in testdata/rdb contain in database 0.
func sample() map[string]string {
	return map[string]string{
		":plain": "hello", ":number": "12345", ":negative": "-7", ":leading-zero": "0042", ":empty": "",
		":long": strings.Repeat("abcdefgh", 100), ":binary": "\x00\x01\xfe\xff", ":with-expiry": "soon @4102444800123",
	}
}

func readFile(t testing.TB, path ...string) []byte {
	t.Helper()
	b, err := os.ReadFile(filepath.Join(append([]string{"testdata"}, path...)...))
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func TestReadRDB(t *testing.T) {
	for name, more := range map[string]map[string]int64{
		"redis-7.0.15.rdb": {}, "valkey-8.0.1.rdb": {},
		"redis-7.4.1.rdb":                  {"hash": 1}, // with fields that expire
		"keydb-2024-04-active-replica.rdb": {"set": 1},  // with members that expire
		"redis-8.6.2.rdb":                  {"hash": 1, "stream": 1, "module value": 1},
		"redis-8.8.0.rdb":                  {"hash": 1, "stream": 1, "module value": 1, "array": 2},
		"valkey-9.1.0.rdb":                 {"hash": 1},
	} {
		t.Run(name, func(t *testing.T) {
			file := readFile(t, "rdb", name)
			f := newFound()
			if err := ReadRDB(bytes.NewReader(file), 0, f); err != nil || len(f.damaged)+len(f.warnings) > 0 {
				t.Errorf("%v, damaged: %v, warnings: %q", err, f.damaged, f.warnings)
			}
			skipped := map[string]int64{"list": 1, "set": 2, "sorted set": 1, "hash": 1, "stream": 1, "key of database 3": 1}
			others := int64(14)
			for kind, n := range more {
				skipped[kind] += n
				others += n
			}
			f.expect(t, sample(), skipped)
			f = newFound()
			if err := ReadRDB(bytes.NewReader(file), 3, f); err != nil {
				t.Error(err)
			}
			f.expect(t, map[string]string{":in-database-3": "yes"}, map[string]int64{"key of database 0": others})
		})
	}
}

func TestRDBOfAClusterNode(t *testing.T) {
	for _, name := range []string{"redis-8.8.0-cluster.rdb", "valkey-9.1.0-cluster.rdb"} {
		f := newFound()
		if err := ReadRDB(bytes.NewReader(readFile(t, "rdb", name)), 0, f); err != nil || !slices.Contains(f.warnings, clusterFile) {
			t.Errorf("%s: %v, warnings: %q", name, err, f.warnings)
		}
		f.expect(t, sample(), map[string]int64{"list": 1, "set": 2, "sorted set": 1, "hash": 2, "stream": 1})
	}
}

func TestAppendOnlyFilesAreRejected(t *testing.T) {
	const rest = "\xc0\x01\x00\x01a\x01b\xff\x00\x00\x00\x00\x00\x00\x00\x00"
	for _, file := range []string{
		"REDIS0010\xfa\x08aof-base" + rest,
		"REDIS0009\xfa\x0caof-preamble" + rest + "*2\r\n$3\r\nDEL\r\n$1\r\na\r\n",
		"*2\r\n$6\r\nSELECT\r\n$1\r\n0\r\n",
		"file appendonly.aof.1.base.rdb seq 1 type b\n",
	} {
		f := newFound()
		if err := ReadRDB(strings.NewReader(file), 0, f); err == nil || !strings.Contains(err.Error(), appendOnlyAdvice) || len(f.entries) > 0 {
			t.Errorf("%q: %d entries, error %v", file, len(f.entries), err)
		}
	}
}

func TestDamagedRDB(t *testing.T) {
	file := readFile(t, "rdb", "redis-7.0.15.rdb")
	read := func(file []byte) (*found, error) {
		f := newFound()
		return f, ReadRDB(bytes.NewReader(file), 0, f)
	}
	t.Run("value", func(t *testing.T) {
		f, err := read(bytes.Replace(file, []byte("hello"), []byte("jello"), 1))
		if err == nil || !strings.Contains(err.Error(), "checksum") || len(f.entries) != len(sample()) {
			t.Errorf("%d entries, error %v", len(f.entries), err)
		}
	})
	t.Run("compressed value", func(t *testing.T) {
		// The first reference in the value of "long" points to before its begin.
		f, err := read(bytes.Replace(file, []byte("\xe0\xff\x07"), []byte("\xe0\xff\xff"), 1))
		if !errors.Is(f.damaged[`key "long"`], errCompressed) || len(f.entries) != len(sample())-1 || err == nil {
			t.Errorf("%d entries, damaged %v, error %v", len(f.entries), f.damaged, err)
		}
	})
	t.Run("cut off", func(t *testing.T) {
		for n := range len(file) {
			f, err := read(file[:n])
			if err == nil {
				t.Errorf("%d bytes are a whole file", n)
			}
			for key, e := range f.entries {
				if want, _, _ := strings.Cut(sample()[key], " @"); string(e.Value) != want {
					t.Errorf("%d bytes: %s is %q", n, key, e.Value)
				}
			}
		}
	})
	t.Run("unknown type", func(t *testing.T) {
		f, err := read([]byte("REDIS0013\x00\x01a\x01b\x63\x01c\x01d"))
		if err == nil || !strings.Contains(err.Error(), "byte 14 has type 99") || len(f.entries) != 1 {
			t.Errorf("%d entries, error %v", len(f.entries), err)
		}
	})
	t.Run("another file", func(t *testing.T) {
		if _, err := read([]byte("{\"key\":\"a\",\"value\":\"b\"}")); err == nil || !strings.Contains(err.Error(), "not an RDB file") {
			t.Error(err)
		}
	})
}

// Redis 7.4 and Valkey 9 use the type 22 for different values.
func TestTypesOfValkey(t *testing.T) {
	hash := "\x16\x01h\x01\x05field\x05value\xff\xff\xff\xff\xff\xff\xff\xff"
	f := newFound()
	if err := ReadRDB(strings.NewReader("VALKEY080"+hash+"\x00\x01a\x01b\xff\x00\x00\x00\x00\x00\x00\x00\x00"), 0, f); err != nil {
		t.Error(err)
	}
	f.expect(t, map[string]string{":a": "b"}, map[string]int64{"hash": 1})
	if err := ReadRDB(strings.NewReader("REDIS0012"+hash), 0, newFound()); err == nil || !strings.Contains(err.Error(), "type 22") {
		t.Error(err)
	}
}

func TestTooLongInRDB(t *testing.T) {
	file := "REDIS0003" +
		"\x00\x44\x01" + strings.Repeat("k", 1025) + "\x01v" +
		"\x00\x01a\x80\x00\xa0\x00\x01" + strings.Repeat("v", 10<<20+1) +
		"\x00\x01b\x01v\xff"
	f := newFound()
	if err := ReadRDB(strings.NewReader(file), 0, f); err != nil || len(f.damaged) != 2 || f.damaged[`key "a"`] == nil {
		t.Errorf("%v, damaged %v", err, f.damaged)
	}
	f.expect(t, map[string]string{":b": "v"}, map[string]int64{})
}

func FuzzReadRDB(f *testing.F) {
	files, err := filepath.Glob("testdata/rdb/*.rdb")
	if err != nil {
		f.Fatal(err)
	}
	for _, path := range files {
		f.Add(readFile(f, "rdb", filepath.Base(path)))
	}
	f.Fuzz(func(_ *testing.T, file []byte) {
		_ = ReadRDB(bytes.NewReader(file), 0, newFound()) // any error is fine
	})
}
