//go:build ci || soak

package pebble

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
	"github.com/pairdb/coordinator/ring"
)

func TestDiskFailsAtEveryOperation(t *testing.T) { failDiskOperations(t, 1) }

// storedState returns the keys that only the node itself can restore.
func storedState(t *testing.T, n *Node) map[string]string {
	it, err := n.db.NewIter(nil)
	if err != nil {
		t.Fatal(err)
	}
	defer it.Close()
	state := map[string]string{}
	for it.First(); it.Valid(); it.Next() {
		ns := it.Key()[0]
		isIndex := slices.ContainsFunc(n.indexer.indexes, func(x index) bool { return x.namespace() == ns })
		others := []byte{layout.Record, layout.Value, layout.Change, layout.Watch, layout.Tree}
		if !isIndex && !slices.Contains(others, ns) {
			state[string(it.Key())] = string(it.Value())
		}
	}
	if it.Error() != nil {
		t.Fatal(it.Error())
	}
	return state
}

// TestEveryPartOfATableCanBeDiscarded damages a table of a running node, at each place in turn.
// The node must find that by itself, and lose nothing but the tokens that it has reported.
func TestEveryPartOfATableCanBeDiscarded(t *testing.T) {
	const keys, period = 300, 2 * time.Second
	key := func(i int) string { return fmt.Sprintf("%d-%x", i, sha256.Sum256([]byte{byte(i)})) }
	value := func(i int) []byte {
		b := make([]byte, []int{40, inlineBytes + 1}[i%100/99])
		_, _ = rand.NewChaCha8([32]byte{byte(i)}).Read(b)
		return b
	}
	epoch := coord.OldestClusterVersion.FirstEpoch()
	var shares []float64
	for at, size := int64(0), int64(1); at < size && !t.Failed(); at = min(at+4000, max(size-100, at+100)) {
		virtualtime.Test(t, func(t *testing.T) {
			disk := vfs.NewMem()
			n := openTestNode(t, NodeOptions{FS: disk, Sync: true, MemoryBytes: MinMemoryBytes, ScrubPeriod: period})
			check := func(_ any, err error) {
				t.Helper()
				if err != nil {
					t.Fatalf("damage at byte %d: %v", at, err)
				}
			}
			check(n.Catalog(t.Context(), coord.CatalogRequest{
				TopologyID: coord.TopologyID{Epoch: epoch},
				Topology:   []byte("topology"),
				Tenants:    []coord.TenantRecord{{ID: "t"}},
			}))
			raise := coord.LowWaterMarksRequest{Raise: []coord.LowWaterMark{{Range: 7, Timestamp: 1}}}
			check(coord.Ask(t.Context(), n, coord.Header{Epoch: epoch}, raise))
			check(ask(t, n, coord.ChangesRequest{Keyspace: "t", Limit: 1}))
			check(ask(t, n, coord.RaiseGenerationRequest{}))
			for i := range keys {
				v := testVersion(int64(i+2), value(i))
				if i%2 == 0 {
					v.Expires = time.Now().Add(4 * period).UnixNano()
				}
				mustApply(t, n, key(i), v)
			}
			check(nil, do(n, &coord.Call{
				Kind: coord.CallPrepare, Keyspace: "t", Key: "promised", Version: testVersion(2, nil),
			}).Err)
			check(nil, n.tasks.run(t.Context(), 0, n.saveProgress))
			check(nil, n.db.Flush())
			before := storedState(t, n)
			tables, err := n.db.SSTables()
			check(nil, err)
			table := slices.Concat(tables...)[0]
			size = int64(table.Size)
			f, err := disk.OpenReadWrite(disk.PathJoin("node", table.BackingSSTNum.String()+".sst"),
				vfs.WriteCategoryUnspecified)
			check(nil, err)
			check(f.WriteAt([]byte("damaged"), at))
			check(nil, f.Close())
			if page, err := ask(t, n, byName()); err == nil && len(page.Items) != keys {
				t.Errorf("damage at byte %d: a scan by name has %d keys and no error", at, len(page.Items))
			}

			time.Sleep(period + time.Second)
			who, err := n.Describe(t.Context())
			check(nil, err)
			shares = append(shares, ring.Share(who.Damaged))
			discard := coord.DiscardRequest{Spans: who.Damaged}
			_, err = n.Ask(t.Context(), coord.Header{Epoch: 1}, discard)
			if !errors.As(err, new(*coord.StaleRingError)) {
				t.Errorf("discard at a former epoch: got error %v", err)
			}
			check(coord.Ask(t.Context(), n, coord.Header{Epoch: epoch}, coord.DiscardRequest{}))
			if got := n.Probe(); (got != nil) != (who.Damaged != nil) {
				t.Errorf("damage at byte %d: the node reports %v, and the probe %v", at, who.Damaged, got)
			}
			check(coord.Ask(t.Context(), n, coord.Header{Epoch: epoch}, coord.DiscardRequest{Spans: who.Damaged}))
			time.Sleep(period + time.Second)
			check(nil, n.Probe())
			after := storedState(t, n)
			for name, was := range before {
				now, kept := after[name]
				if !kept || (now != was && name != layout.KeyCountKey && name != layout.RunningKey &&
					name != layout.DeletedKey && name != layout.AuditedKey && name != layout.ScrubbedKey &&
					name != layout.HeadGenerationKey) {
					t.Errorf("damage at byte %d: state %q is %q, was %q", at, name, now, was)
				}
			}

			n = reopen(t, n)
			left := int64(0)
			live := int64(0)
			for i := range keys {
				token := plainToken("t", key(i))
				lost := slices.ContainsFunc(who.Damaged, func(s ring.Span) bool { return s.Contains(token) })
				call := read(n, key(i))
				if call.Err != nil || call.Held.Exists() == lost ||
					(!lost && !slices.Equal(call.Held.Value, value(i))) {
					t.Fatalf("damage at byte %d, key %d, lost %t: got %s, error %v",
						at, i, lost, &call.Held.Head, call.Err)
				}
				if !lost {
					left = left + 1
					live = live + int64(i%2*(len(key(i))+len(value(i))))
					entry, err := layout.Get(n.db,
						layout.AppendIndexKey(nil, &coord.Position{Token: token, Keyspace: "t", Key: key(i)}))
					if entry == nil {
						t.Fatalf("damage at byte %d: key %d is not in the index, error %v", at, i, err)
					}
				}
			}
			if got := n.records.count.Load(); got != left {
				t.Errorf("damage at byte %d: the node counts %d keys, and has %d", at, got, left)
			}
			if named, _ := listToEnd(t, n, byName()); int64(len(named)) != left {
				t.Errorf("damage at byte %d: a scan by name has %d of %d keys", at, len(named), left)
			}
			time.Sleep(2 * period)
			measure := coord.SizesRequest{Keyspaces: []string{"t"}}
			if sizes, err := ask(t, n, measure); err != nil || sizes[0].Live != live {
				t.Errorf("damage at byte %d: after the expiry, the size is %v, error %v, want %d", at, sizes, err, live)
			}
			check(nil, n.db.Compact(t.Context(), []byte{0}, []byte{0xff}, false))
		})
	}
	slices.Sort(shares)
	if shares[0] != 0 || shares[len(shares)/2] > 0.2 || shares[len(shares)-1] != 1 {
		t.Errorf("lost shares of the tokens: %.2f, want none for the index, few for most blocks, "+
			"and all for the end of the table", shares)
	}
}
