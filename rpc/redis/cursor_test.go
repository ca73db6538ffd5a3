package redis

import (
	"cmp"
	"slices"
	"sort"
	"strconv"
	"testing"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
	"github.com/pairdb/coordinator/rpc/redis/internal/command"
)

// crowdedKeys returns those of a partition's million keys that share their cursor, each pair with its neighbours.
func crowdedKeys() (crowded []coord.Position) {
	partitioner := ring.Partitioner{Tenant: "t", Rule: ring.ByTenant}
	all := make([]coord.Position, 1_000_000)
	for i := range all {
		key := strconv.Itoa(i)
		all[i] = coord.Position{Token: partitioner.Token(key), Keyspace: "t", Key: key}
	}
	slices.SortFunc(all, func(a, b coord.Position) int { return cmp.Compare(a.Token, b.Token) })
	for i := 2; i < len(all)-1; i++ {
		if cursorOf(all[i-1].Token) == cursorOf(all[i].Token) {
			crowded = append(crowded, all[i-2:i+2]...)
		}
	}
	return crowded
}

func TestScanListsKeysWithTheSameCursorOnce(t *testing.T) {
	stored := crowdedKeys()
	if len(stored) == 0 {
		t.Fatal("invalid test: no keys share a cursor")
	}
	var want []string
	for _, at := range stored {
		want = append(want, at.Key)
	}

	for limit := 1; limit <= 5; limit++ {
		list := func(after *coord.Cursor) (coord.KeysPage, error) {
			first := sort.Search(len(stored), func(i int) bool { return stored[i].Compare(after.Position) > 0 })
			end := min(first+limit, len(stored))
			page := coord.KeysPage{PartitionBy: ring.ByTenant, Keys: slices.Clone(want[first:end])}
			if end < len(stored) {
				page.Next = &coord.Cursor{Position: stored[end-1]}
			}
			return page, nil
		}

		var got []string
		for cursor := uint64(0); ; {
			page, next, err := pageAt("t", cursor, list)
			if err != nil || next >= 1<<command.CursorBits || (next != 0 && next <= cursor) {
				t.Fatalf("the cursor %d leads to %d: %v", cursor, next, err)
			}
			got = append(got, page.Keys...)
			if next == 0 {
				break
			}
			cursor = next
		}
		if !slices.Equal(got, want) {
			t.Errorf("pages of %d keys list %v, want %v", limit, got, want)
		}
	}
}
