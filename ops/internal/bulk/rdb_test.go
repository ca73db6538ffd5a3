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

// sample is what the files in testdata/rdb contain, except that of Redis 6.
func sample() map[string]string {
	return map[string]string{
		":plain": "hello", ":number": "12345", ":negative": "-7", ":leading-zero": "0042", ":empty": "",
		":long": strings.Repeat("abcdefgh", 100), ":binary": "\x00\x01\xfe\xff", ":with-expiry": "soon @4102444800123",
		":a-list": `list ["three","two","one"]`, ":a-set": `set ["blue","green","red"]`,
		":a-number-set": `set ["1","2","3"]`,
		":a-sorted-set": `zset {"one":1,"two":2.5}`, ":a-hash": `hash {"field1":"value1","field2":"value2"}`,
		"3:in-database-3": "yes",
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
	for name, skipped := range map[string]map[string]int64{
		"redis-7.0.15.rdb": {"stream": 1}, "valkey-8.0.1.rdb": {"stream": 1},
		"keydb-2024-04-active-replica.rdb": {"stream": 1},
		"redis-7.4.1.rdb":                  {expiringFields: 1, "stream": 1},
		"redis-8.6.2.rdb":                  {expiringFields: 1, "stream": 2, "module value": 1},
		"redis-8.8.0.rdb":                  {expiringFields: 1, "stream": 2, "module value": 1, "array": 2},
		"valkey-9.1.0.rdb":                 {expiringFields: 1, "stream": 1},
	} {
		t.Run(name, func(t *testing.T) {
			file := readFile(t, "rdb", name)
			f := newFound()
			want := sample()
			warnings := 0
			if strings.HasPrefix(name, "keydb") {
				want[":a-set-with-member-expiry"] = `set ["goes","stays"]`
				warnings = 1
			}
			err := ReadRDB(bytes.NewReader(file), nil, f)
			if err != nil || len(f.damaged) > 0 || len(f.warnings) != warnings {
				t.Errorf("%v, damaged: %v, warnings: %q", err, f.damaged, f.warnings)
			}
			others := int64(len(want) - 1)
			for _, n := range skipped {
				others += n
			}
			f.expect(t, want, skipped)
			f = newFound()
			if err := ReadRDB(bytes.NewReader(file), new(3), f); err != nil {
				t.Error(err)
			}
			f.expect(t, map[string]string{":in-database-3": "yes"}, map[string]int64{"key of database 0": others})
		})
	}
}

func TestZiplists(t *testing.T) {
	f := newFound()
	if err := ReadRDB(bytes.NewReader(readFile(t, "rdb", "redis-6.2.6.rdb")), nil, f); err != nil {
		t.Error(err)
	}
	f.expect(t, map[string]string{
		":list": `list ["0","12","13","-1","127","-129","32767","32768","-8388608","8388608","2147483648",` +
			`"-9223372036854775808","007","","` +
			strings.Repeat("a", 300) + `","` + strings.Repeat("b", 17000) + `","end"]`,
		":hash":    `hash {"1":"2","f":"v"}`,
		":sorted":  `zset {"low":"-inf","one":1,"two":2.5,"high":"inf"}`,
		":numbers": `set ["-70000","1"]`,
	}, nil)
}

func TestDamagedCollectionsInRDB(t *testing.T) {
	file := "REDIS0003" +
		"\x02\x01a\x02\x01x\x01x" + // a set with a member twice
		"\x10\x01b\x09header\x01\x01\xff" + // a field without a value
		"\x14\x01c\x08header\x85x" + // a member beyond the end
		"\x03\x01d\x02\x01x\x031.5\x01y\xff" +
		"\xfe\x10\x00\x01e\x01v\xff"
	f := newFound()
	if err := ReadRDB(strings.NewReader(file), nil, f); err != nil || len(f.damaged) != 3 {
		t.Errorf("%v, damaged %v", err, f.damaged)
	}
	f.expect(t, map[string]string{":d": `zset {"y":"-inf","x":1.5}`}, map[string]int64{"key of database 16": 1})
}

func TestRDBOfAClusterNode(t *testing.T) {
	for _, name := range []string{"redis-8.8.0-cluster.rdb", "valkey-9.1.0-cluster.rdb"} {
		f := newFound()
		err := ReadRDB(bytes.NewReader(readFile(t, "rdb", name)), nil, f)
		if err != nil || !slices.Contains(f.warnings, clusterFile) {
			t.Errorf("%s: %v, warnings: %q", name, err, f.warnings)
		}
		want := sample()
		delete(want, "3:in-database-3")
		f.expect(t, want, map[string]int64{expiringFields: 1, "stream": 1})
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
		err := ReadRDB(strings.NewReader(file), nil, f)
		if err == nil || !strings.Contains(err.Error(), appendOnlyAdvice) || len(f.entries) > 0 {
			t.Errorf("%q: %d entries, error %v", file, len(f.entries), err)
		}
	}
}

func TestDamagedRDB(t *testing.T) {
	file := readFile(t, "rdb", "redis-7.0.15.rdb")
	read := func(file []byte) (*found, error) {
		f := newFound()
		return f, ReadRDB(bytes.NewReader(file), nil, f)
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
				if want, _, _ := strings.Cut(sample()[key], " @"); content(e) != want {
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
		_, err := read([]byte("{\"key\":\"a\",\"value\":\"b\"}"))
		if err == nil || !strings.Contains(err.Error(), "not an RDB file") {
			t.Error(err)
		}
	})
}

// Redis 7.4 and Valkey 9 use the type 22 for different values.
func TestTypesOfValkey(t *testing.T) {
	hash := "\x16\x01h\x01\x05field\x05value\xff\xff\xff\xff\xff\xff\xff\xff"
	f := newFound()
	err := ReadRDB(strings.NewReader("VALKEY080"+hash+"\x00\x01a\x01b\xff\x00\x00\x00\x00\x00\x00\x00\x00"), nil, f)
	if err != nil {
		t.Error(err)
	}
	f.expect(t, map[string]string{":a": "b"}, map[string]int64{expiringFields: 1})
	err = ReadRDB(strings.NewReader("REDIS0012"+hash), nil, newFound())
	if err == nil || !strings.Contains(err.Error(), "type 22") {
		t.Error(err)
	}
}

func TestTooLongInRDB(t *testing.T) {
	file := "REDIS0003" +
		"\x00\x44\x01" + strings.Repeat("k", 1025) + "\x01v" +
		"\x00\x01a\x80\x00\xa0\x00\x01" + strings.Repeat("v", 10<<20+1) +
		"\x00\x01b\x01v\xff"
	f := newFound()
	err := ReadRDB(strings.NewReader(file), nil, f)
	if err != nil || len(f.damaged) != 2 || f.damaged[`key "a"`] == nil {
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
		_ = ReadRDB(bytes.NewReader(file), nil, newFound()) // any error is fine
	})
}
