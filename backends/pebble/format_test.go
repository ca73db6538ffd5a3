package pebble

import (
	"bytes"
	"cmp"
	"encoding/hex"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/quick"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

var update = flag.Bool("update", false, "write the golden files")

// TestFormats compares stored keys and records with a golden file. A change of a format
// needs a new format number.
func TestFormats(t *testing.T) {
	version := testVersion(1_700_000_000_000_000_000, nil)
	version.Clock = coord.Clock{{ID: "c1", Counter: 7, Updated: version.Timestamp}, {ID: "c2", Counter: 300, Updated: version.Timestamp - 5}}
	expires, tombstone := version.Head, version.Head
	expires.Expires = version.Timestamp + int64(time.Hour)
	tombstone.Tombstone = true
	now := moment{incarnation: 3, clock: time.Hour}
	var text strings.Builder
	for _, stored := range []struct {
		name  string
		bytes []byte
	}{
		{"record key", appendKey(nil, nsRecord, 0x0102030405060708, "tenant", "key")},
		{"value key", appendKey(nil, nsValue, ^ring.Token(0), "t", "")},
		{"index key", appendIndexKey(nil, &coord.Position{Token: 0x0102030405060708, Keyspace: "tenant", Key: "key"})},
		{"floor key", lowWaterKey(0x0a0b)},
		{"record with a short value", appendRecord(nil, &held{head: version.Head, size: 5}, []byte("value"), now)},
		{"record with a long value", appendRecord(nil, &held{head: version.Head, size: 10 << 20}, make([]byte, 10<<20), now)},
		{"record that expires", appendRecord(nil, &held{head: expires}, nil, now)},
		{"tombstone", appendRecord(nil, &held{head: tombstone}, nil, now)},
	} {
		fmt.Fprintf(&text, "%s\n%s\n", stored.name, hex.Dump(stored.bytes))
	}
	golden := filepath.Join("testdata", "formats.txt")
	if *update {
		if err := os.WriteFile(golden, []byte(text.String()), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(golden)
	if err != nil {
		t.Fatal(err)
	}
	if text.String() != string(want) {
		t.Errorf("the formats differ from %s, got:\n%s", golden, text.String())
	}
}

func TestKeyOrderIsPositionOrder(t *testing.T) {
	var positions []coord.Position
	for _, token := range []ring.Token{0, 1, 255, 256, 1 << 63, ^ring.Token(0)} {
		for _, tenant := range []string{"", "a", "a\x01", "aa", "b", "\xff"} {
			for _, key := range []string{"", "a", "a\x01", "ab", "b", "\xff\xff"} {
				positions = append(positions, coord.Position{Token: token, Keyspace: tenant, Key: key})
			}
		}
	}
	stored := func(p coord.Position) []byte { return appendKey(nil, nsRecord, p.Token, p.Keyspace, p.Key) }
	for _, p := range positions {
		for _, q := range positions {
			if got, want := bytes.Compare(stored(p), stored(q)), p.Compare(q); got != want {
				t.Fatalf("%+v and %+v: keys compare %d, positions %d", p, q, got, want)
			}
		}
		token, tenant, key, err := splitKey(stored(p))
		if err != nil || token != p.Token || string(tenant) != p.Keyspace || string(key) != p.Key {
			t.Fatalf("%+v: split into %d, %q, %q, error %v", p, token, tenant, key, err)
		}
	}
	law := func(a, b uint64, t1, t2, k1, k2 string) bool {
		p := coord.Position{Token: ring.Token(a % 4), Keyspace: t1, Key: k1}
		q := coord.Position{Token: ring.Token(b % 4), Keyspace: t2, Key: k2}
		if checkKey(t1, k1) != nil || checkKey(t2, k2) != nil {
			return true
		}
		return cmp.Compare(bytes.Compare(stored(p), stored(q)), 0) == p.Compare(q)
	}
	if err := quick.Check(law, nil); err != nil {
		t.Error(err)
	}
}

func FuzzDecodeRecord(f *testing.F) {
	head := testVersion(1_700_000_000_000_000_000, nil).Head
	f.Add(appendRecord(nil, &held{head: head, size: 5}, []byte("value"), moment{}))
	f.Add(appendRecord(nil, &held{head: head, size: 10 << 20}, nil, moment{incarnation: 3, clock: time.Hour}))
	head.Tombstone = true
	f.Add(appendRecord(nil, &held{head: head}, nil, moment{incarnation: 3, clock: time.Hour}))
	f.Fuzz(func(t *testing.T, b []byte) {
		r, err := decodeRecord(b, nil)
		if err != nil {
			return
		}
		again, err := decodeRecord(appendRecord(nil, &held{head: r.head, size: r.size}, r.inline, r.stored), nil)
		if err != nil || again.head.Compare(&r.head) != 0 || again.stored != r.stored || again.size != r.size || !bytes.Equal(again.inline, r.inline) {
			t.Fatalf("decoded %+v, encoded and decoded again %+v, error %v", r, again, err)
		}
	})
}

// FuzzSplitKey checks that a key that can be split is the one that its parts make.
func FuzzSplitKey(f *testing.F) {
	f.Add(appendKey(nil, nsRecord, ring.KeyToken("t", "k"), "t", "k"))
	f.Add([]byte{nsRecord})
	f.Fuzz(func(t *testing.T, b []byte) {
		token, tenant, key, err := splitKey(b)
		if err != nil {
			return
		}
		if again := appendKey(nil, b[0], token, string(tenant), string(key)); !bytes.Equal(again, b) {
			t.Errorf("%x comes back as %x", b, again)
		}
	})
}

func TestNewerFormatsAreRejected(t *testing.T) {
	fs := vfs.NewMem()
	n := openTestNode(t, NodeOptions{FS: fs})
	storeRaw(t, n, []byte(identityKey), []byte(`{"format":3,"id":"storage-1","uuid":"u"}`))
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	for range 2 { // a rejection changes nothing
		if _, err := OpenNode(n.opts); err == nil || !strings.Contains(err.Error(), "its format is 3, and this release knows formats up to 2") {
			t.Errorf("a newer data format: error %v", err)
		}
	}
	name, err := fs.Create("node/marker.format-version.999999.999", vfs.WriteCategoryUnspecified)
	if err != nil {
		t.Fatal(err)
	}
	if err := name.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := OpenNode(n.opts); err == nil || !strings.Contains(err.Error(), "unknown format major version 999") {
		t.Errorf("a newer format of Pebble: error %v", err)
	}
}

// TestOlderPebbleFormatIsUpgraded opens a directory in the oldest format of Pebble.
func TestOlderPebbleFormatIsUpgraded(t *testing.T) {
	fs := vfs.NewMem()
	db, err := pebble.Open("node", &pebble.Options{FS: fs, FormatMajorVersion: pebble.FormatMinSupported})
	if err != nil {
		t.Fatal(err)
	}
	key := appendKey(nil, nsRecord, ring.KeyToken("t", "k"), "t", "k")
	record := appendRecord(nil, &held{head: testVersion(1, nil).Head, size: 4}, []byte("kept"), moment{})
	for _, err := range []error{
		db.Set([]byte(identityKey), []byte(`{"format":1,"id":"storage-1","uuid":"u"}`), nil), db.Set(key, record, nil), db.Flush(), db.Close(),
	} {
		if err != nil {
			t.Fatal(err)
		}
	}
	n := openTestNode(t, NodeOptions{FS: fs})
	if call := read(n, "k"); call.Err != nil || string(call.Held.Value) != "kept" || n.uuid != "u" {
		t.Errorf("got %q of node %s, error %v", call.Held.Value, n.uuid, call.Err)
	}
	if got := n.db.FormatMajorVersion(); got != formatMajorVersion {
		t.Errorf("the format is %v, want %v", got, formatMajorVersion)
	}
}

// TestDirectoryOfTheOldEngine checks that the error explains how to move the data.
func TestDirectoryOfTheOldEngine(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"KEYREGISTRY", "MANIFEST", "000001.vlog"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("x"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	_, err := OpenNode(NodeOptions{ID: "storage-1", Dir: dir, MinFreeBytes: 1})
	if err == nil || !strings.Contains(err.Error(), "coordinator backup") || !strings.Contains(err.Error(), "coordinator restore") || !strings.Contains(err.Error(), dir) {
		t.Errorf("got error %v", err)
	}
	if names, _ := os.ReadDir(dir); len(names) != 3 {
		t.Errorf("the directory was changed: %v", names)
	}
}
