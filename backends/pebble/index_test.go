package pebble

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// mutate applies or drops the same version at all positions.
func mutate(t *testing.T, n *Node, kind coord.CallKind, positions []coord.Position) {
	t.Helper()
	for some := range slices.Chunk(positions, 1000) {
		done := make(finished, len(some))
		for _, p := range some {
			n.Do(&coord.Call{Kind: kind, Intent: coord.IntentWrite, Token: p.Token, Keyspace: p.Keyspace, Key: p.Key, Version: testVersion(1, nil), Caller: done})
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
		positions = append(positions, coord.Position{Token: ring.KeyToken(keyspace, key), Keyspace: keyspace, Key: key})
	}
	mutate(t, n, coord.CallApply, positions)
	slices.SortFunc(positions, coord.Position.Compare)
	return positions
}

func scanToEnd(t *testing.T, n *Node, req coord.ScanRequest) (found []coord.Position, pages int) {
	t.Helper()
	for pages = 1; ; pages++ {
		page, err := n.Scan(t.Context(), req)
		if err != nil {
			t.Fatal(err)
		}
		for _, item := range page.Items {
			found = append(found, item.Position)
		}
		if req.After = page.Next; page.Next == nil {
			return found, pages
		}
	}
}

func indexEntries(t *testing.T, n *Node) (entries int) {
	t.Helper()
	it, err := n.db.NewIter(&pebble.IterOptions{LowerBound: []byte{nsIndex}, UpperBound: []byte{nsIndex + 1}})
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
		found, pages := scanToEnd(t, n, coord.ScanRequest{Span: ring.Everything(), Keyspace: c.keyspace, Prefix: c.prefix, Limit: 100})
		if len(found) != c.keys || pages != c.pages {
			t.Errorf("%s: %d keys in %d pages, want %d in %d", c.keyspace, len(found), pages, c.keys, c.pages)
		}
	}
}

// Many keys share a token here, and names of keyspaces begin with each other.
func TestScansOfKeyspacesMissNothing(t *testing.T) {
	n, random := openTestNode(t, NodeOptions{}), rand.New(rand.NewPCG(1, 2))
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
		a, b := token(), token()
		req := coord.ScanRequest{Span: ring.Span{First: min(a, b), Last: max(a, b)}, Keyspace: keyspaces[random.IntN(len(keyspaces))], Limit: 1 + random.IntN(50)}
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
	if _, err := n.Clear(t.Context(), 1, "new"); err != nil {
		t.Fatal(err)
	}
	if got := indexEntries(t, n); got != 0 {
		t.Errorf("%d entries on a cleared node", got)
	}
}

// The directory has half an index, as after an upgrade that was interrupted.
func TestDirectoryWithoutIndexIsUpgraded(t *testing.T) {
	n := openTestNode(t, NodeOptions{})
	const large = 2 * indexBatchBytes / maxIDBytes // for several commits
	fillKeyspace(t, n, strings.Repeat("l", maxIDBytes), large)
	want := fillKeyspace(t, n, "a", 20)
	if err := n.db.DeleteRange(appendIndexKey(nil, &want[10]), []byte{nsIndex + 1}, nil); err != nil {
		t.Fatal(err)
	}
	storeRaw(t, n, []byte(identityKey), []byte(`{"format":1,"id":"storage-1","uuid":"u"}`))
	n = reopen(t, n)
	if got, _ := scanToEnd(t, n, coord.ScanRequest{Span: ring.Everything(), Keyspace: "a", Limit: 100}); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	if got := indexEntries(t, n); got != large+len(want) {
		t.Errorf("%d entries for %d keys", got, large+len(want))
	}
	if who, err := n.identify(); err != nil || who != (identity{Format: dataFormat, ID: "storage-1", UUID: "u"}) {
		t.Errorf("the identity is %+v, error %v", who, err)
	}
}
