package entry

import (
	"slices"
	"sort"
	"strconv"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// Each listed key shares its token with two hidden names, and all names are in one partition.
func TestConcealedEndsInAPartition(t *testing.T) {
	const names, visits = 20_000, 1000
	partitioner := ring.Partitioner{Tenant: "t", Rule: ring.ByTenant}
	var stored []coord.Position
	var want []string
	for i := range names {
		key := "mine/" + strconv.Itoa(i)
		sharing := []string{"hidden/" + key, "other/" + key}
		if i%2000 == 0 {
			sharing = append(sharing, key)
			want = append(want, key)
		}
		for _, name := range sharing {
			stored = append(stored, coord.Position{Token: partitioner.Token(key), Keyspace: "t", Key: name})
		}
	}
	slices.SortFunc(stored, coord.Position.Compare)

	req := coord.KeysRequest{Tenant: "t", Prefix: "mine/", After: new(coord.Cursor)}
	var got []string
	for first := 0; ; {
		end := min(first+visits, len(stored))
		page := coord.KeysPage{PartitionBy: ring.ByTenant, Next: &coord.Cursor{Position: stored[end-1]}}
		for _, at := range stored[first:end] {
			if strings.HasPrefix(at.Key, req.Prefix) {
				page.Keys = append(page.Keys, at.Key)
			}
		}
		got = append(got, page.Keys...)
		if end == len(stored) {
			break
		}

		next, err := concealEnd(&req, &page)
		isRound := next.Key == "" && uint32(next.Token) == 0
		if err != nil || (!isRound && !strings.HasPrefix(next.Key, req.Prefix)) {
			t.Fatalf("the page ends at %+v: %v", next, err)
		}
		req.After.Position = next
		first = sort.Search(len(stored), func(i int) bool { return stored[i].Compare(next) > 0 })
		if end-first > visits/4 {
			t.Fatalf("the next page visits %d of %d names again", end-first, visits)
		}
	}

	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		t.Errorf("listed %v, want %v", got, want)
	}
}
