package pebble

import (
	"bytes"
	"cmp"
	"encoding/hex"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/quick"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/pairdb/coordinator/backends/pebble/internal/expiry"
	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

var update = flag.Bool("update", false, "write the golden files")

// TestFormats compares stored keys and records with a golden file. A change of a format
// needs a new format number.
func TestFormats(t *testing.T) {
	version := testVersion(1_700_000_000_000_000_000, nil)
	version.Clock = coord.Clock{
		{ID: "c1", Counter: 7, Updated: version.Timestamp}, {ID: "c2", Counter: 300, Updated: version.Timestamp - 5},
	}
	expires := version.Head
	tombstone := version.Head
	expires.Expires = version.Timestamp + int64(time.Hour)
	tombstone.Tombstone = true
	stripped := expires
	stripped.Stripped = true
	now := coord.Moment{Incarnation: 3, Clock: time.Hour}
	var text strings.Builder
	for _, stored := range []struct {
		name  string
		bytes []byte
	}{
		{
			"record key",
			layout.AppendKey(nil, layout.Record, &coord.Position{
				Token: 0x0102030405060708, Keyspace: "tenant", Key: "key",
			}),
		},
		{
			"value key",
			layout.AppendKey(nil, layout.Value, &coord.Position{Token: ^ring.Token(0), Keyspace: "t", Key: ""}),
		},
		{
			"index key",
			layout.AppendIndexKey(nil, &coord.Position{Token: 0x0102030405060708, Keyspace: "tenant", Key: "key"}),
		},
		{"floor key", layout.LowWaterKey(0x0a0b)},
		{
			"record with a short value",
			appendRecord(nil, &storedVersion{head: version.Head, size: 5}, []byte("value"), now),
		},
		{
			"record with a long value",
			appendRecord(nil, &storedVersion{head: version.Head, size: 10 << 20}, make([]byte, 10<<20), now),
		},
		{"record that expires", appendRecord(nil, &storedVersion{head: expires}, nil, now)},
		{"tombstone", appendRecord(nil, &storedVersion{head: tombstone}, nil, now)},
		{"stripped record", appendRecord(nil, &storedVersion{head: stripped}, nil, now)},
		{
			"expiry key",
			expiry.Position{
				At: expires.Expires, Key: coord.Position{Token: 0x0102030405060708, Keyspace: "tenant", Key: "key"},
			}.Append(nil),
		},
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
	stored := func(p coord.Position) []byte { return layout.AppendKey(nil, layout.Record, &p) }
	for _, p := range positions {
		for _, q := range positions {
			if got, want := bytes.Compare(stored(p), stored(q)), p.Compare(q); got != want {
				t.Fatalf("%+v and %+v: keys compare %d, positions %d", p, q, got, want)
			}
		}
		token, tenant, key, err := layout.SplitKey(stored(p))
		if err != nil || token != p.Token || string(tenant) != p.Keyspace || string(key) != p.Key {
			t.Fatalf("%+v: split into %d, %q, %q, error %v", p, token, tenant, key, err)
		}
	}
	law := func(a, b uint64, t1, t2, k1, k2 string) bool {
		p := coord.Position{Token: ring.Token(a % 4), Keyspace: t1, Key: k1}
		q := coord.Position{Token: ring.Token(b % 4), Keyspace: t2, Key: k2}
		if layout.CheckKey(t1, k1) != nil || layout.CheckKey(t2, k2) != nil {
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
	f.Add(appendRecord(nil, &storedVersion{head: head, size: 5}, []byte("value"), coord.Moment{}))
	f.Add(appendRecord(nil, &storedVersion{head: head, size: 10 << 20}, nil,
		coord.Moment{Incarnation: 3, Clock: time.Hour}))
	head.Tombstone = true
	f.Add(appendRecord(nil, &storedVersion{head: head}, nil, coord.Moment{Incarnation: 3, Clock: time.Hour}))
	f.Fuzz(func(t *testing.T, b []byte) {
		r, err := decodeRecord(b, nil)
		if err != nil {
			return
		}
		again, err := decodeRecord(appendRecord(nil, &storedVersion{head: r.head, size: r.size}, r.value, r.stored),
			nil)
		if err != nil || again.head.Compare(&r.head) != 0 || again.stored != r.stored || again.size != r.size ||
			!bytes.Equal(again.value, r.value) {
			t.Fatalf("decoded %+v, encoded and decoded again %+v, error %v", r, again, err)
		}
	})
}

// FuzzSplitKey checks that a key that can be split is the one that its parts make.
func FuzzSplitKey(f *testing.F) {
	f.Add(layout.AppendKey(nil, layout.Record, &coord.Position{
		Token: plainToken("t", "k"), Keyspace: "t", Key: "k",
	}))
	f.Add([]byte{layout.Record})
	f.Fuzz(func(t *testing.T, b []byte) {
		token, tenant, key, err := layout.SplitKey(b)
		if err != nil {
			return
		}
		again := layout.AppendKey(nil, b[0], &coord.Position{Token: token, Keyspace: string(tenant), Key: string(key)})
		if !bytes.Equal(again, b) {
			t.Errorf("%x comes back as %x", b, again)
		}
	})
}

func TestOtherFormatsAreRejected(t *testing.T) {
	var n *Node
	for format, want := range map[int]string{
		3: "a build before 0.1.0", 99: "its format is 99, and this release knows formats up to",
	} {
		n = openTestNode(t, NodeOptions{FS: vfs.NewMem()})
		storeRaw(t, n, []byte(layout.IdentityKey),
			fmt.Appendf(nil, `{"format":%d,"id":"storage-1","uuid":"u"}`, format))
		if err := n.Close(); err != nil {
			t.Fatal(err)
		}
		for range 2 { // a rejection changes nothing
			if _, err := OpenNode(n.opts); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("format %d: error %v", format, err)
			}
		}
	}
	name, err := n.opts.FS.Create("node/marker.format-version.999999.999", vfs.WriteCategoryUnspecified)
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

func TestDirectoryOfBadgerIsRejected(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"KEYREGISTRY", "MANIFEST", "000001.vlog"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("x"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	_, err := OpenNode(NodeOptions{ID: "storage-1", Dir: dir, MinFreeBytes: 1})
	if !errors.Is(err, layout.ErrUnreleased) || !strings.Contains(err.Error(), dir) {
		t.Errorf("got error %v", err)
	}
	if names, _ := os.ReadDir(dir); len(names) != 3 {
		t.Errorf("the directory was changed: %v", names)
	}
}

// mutate applies or drops the same version at all positions.
func mutate(t *testing.T, n *Node, kind coord.CallKind, positions []coord.Position) {
	t.Helper()
	for some := range slices.Chunk(positions, 1000) {
		done := make(finished, len(some))
		for _, p := range some {
			n.Do(&coord.Call{
				Kind: kind, Intent: coord.IntentWrite, Token: p.Token, Keyspace: p.Keyspace, Key: p.Key,
				Version: testVersion(1, nil), Caller: done,
			})
		}
		for range some {
			if call := <-done; call.Err != nil {
				t.Fatal(call.Err)
			}
		}
	}
}

// fillKeyspace writes keys and returns their positions in order.
func fillKeyspace(t *testing.T, n *Node, keyspace string, keys int) (positions []coord.Position) {
	t.Helper()
	for i := range keys {
		key := fmt.Sprint("k", i)
		positions = append(positions, coord.Position{Token: plainToken(keyspace, key), Keyspace: keyspace, Key: key})
	}
	mutate(t, n, coord.CallApply, positions)
	slices.SortFunc(positions, coord.Position.Compare)
	return positions
}

func scanToEnd(t *testing.T, n *Node, req coord.ScanRequest) (found []coord.Position, pages int) {
	t.Helper()
	return readToEnd(t, n, &req, &req.After)
}

func listToEnd(t *testing.T, n *Node, req coord.ListRequest) (found []coord.Position, pages int) {
	t.Helper()
	return readToEnd(t, n, &req, &req.After)
}

// readToEnd returns the keys of all pages of a request. after points to the request's position.
func readToEnd[Request coord.Request[coord.ScanPage]](
	t *testing.T, node coord.Asker, req *Request, after **coord.Position,
) (found []coord.Position, pages int) {
	t.Helper()
	for pages = 1; ; pages++ {
		page, err := ask[coord.ScanPage](t, node, *req)
		if err != nil {
			t.Fatal(err)
		}
		for _, item := range page.Items {
			found = append(found, item.Position)
		}
		*after = page.Next
		if page.Next == nil {
			return found, pages
		}
	}
}

func indexEntries(t *testing.T, n *Node) (entries int) {
	t.Helper()
	it, err := n.db.NewIter(layout.Bounds(layout.Index))
	if err != nil {
		t.Fatal(err)
	}
	defer it.Close()
	for valid := it.First(); valid; valid = it.Next() {
		entries++
	}
	return entries
}

// The work for a page is limited, so the number of pages shows the work of a scan.
func TestWorkOfAScan(t *testing.T) {
	n := openTestNode(t, NodeOptions{})
	fillKeyspace(t, n, "large", maxScanVisits+1000)
	fillKeyspace(t, n, "small", 20)
	for _, c := range []struct {
		keyspace, prefix string
		keys, pages      int
	}{{"small", "", 20, 1}, {"empty", "", 0, 1}, {"large", "k0", 1, 2}} {
		found, pages := listToEnd(t, n, coord.ListRequest{
			Span: ring.Everything(), Keyspace: c.keyspace, Prefix: c.prefix, Limit: 100,
		})
		if len(found) != c.keys || pages != c.pages {
			t.Errorf("%s: %d keys in %d pages, want %d in %d", c.keyspace, len(found), pages, c.keys, c.pages)
		}
	}
}

// Many keys share a token here, and names of keyspaces begin with each other.
func TestScansOfKeyspacesMissNothing(t *testing.T) {
	n := openTestNode(t, NodeOptions{})
	random := rand.New(rand.NewPCG(1, 2))
	token := func() ring.Token { return ring.Token(random.IntN(40) - 20) } // at both ends of the ring
	keyspaces := []string{"a", "a\x01", "aa", "b", "c"}
	var all []coord.Position
	for i, keys := range []int{30, 2000, 100, 500, 3} {
		for key := range keys {
			all = append(all, coord.Position{Token: token(), Keyspace: keyspaces[i], Key: fmt.Sprint(key)})
		}
	}
	random.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	mutate(t, n, coord.CallApply, all)
	mutate(t, n, coord.CallDrop, all[:600])
	mutate(t, n, coord.CallApply, all[300:600])
	held := slices.SortedFunc(slices.Values(all[300:]), coord.Position.Compare)
	for range 300 {
		a := token()
		b := token()
		req := coord.ScanRequest{
			Span:     ring.Span{First: min(a, b), Last: max(a, b)},
			Keyspace: keyspaces[random.IntN(len(keyspaces))],
			Limit:    1 + random.IntN(50),
		}
		want := slices.DeleteFunc(slices.Clone(held), func(p coord.Position) bool {
			return p.Keyspace != req.Keyspace || p.Token < req.Span.First || p.Token > req.Span.Last
		})
		if got, _ := scanToEnd(t, n, req); !slices.Equal(got, want) {
			t.Fatalf("%+v: got %v, want %v", req, got, want)
		}
	}
}

func TestIndexEntriesEndWithTheirRecords(t *testing.T) {
	n := openTestNode(t, NodeOptions{})
	mutate(t, n, coord.CallDrop, fillKeyspace(t, n, "t", 10)[:3])
	if got := indexEntries(t, n); got != 7 {
		t.Errorf("%d entries for 7 keys", got)
	}
	if _, err := ask(t, n, coord.ClearRequest{Below: 1, UUID: "new"}); err != nil {
		t.Fatal(err)
	}
	if got := indexEntries(t, n); got != 0 {
		t.Errorf("%d entries on a cleared node", got)
	}
}
