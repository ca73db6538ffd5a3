package pebble

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

// hideHeld reports the versions that the node holds for some sorted keys.
func hideHeld(t *testing.T, n *Node, keys ...string) {
	t.Helper()
	req := coord.HideRequest{Keyspace: "t"}
	for _, key := range keys {
		checksum := coord.VersionChecksum(key, &read(n, key).Held.Head)
		req.Settled = append(req.Settled, coord.SettledVersion{Key: key, Checksum: checksum})
	}
	must.Value(ask(t, n, req))(t)
}

func deleteAndHide(t *testing.T, n *Node, keys ...string) {
	t.Helper()
	for _, key := range keys {
		mustApply(t, n, key, deletion(time.Now().UnixNano()))
	}
	hideHeld(t, n, keys...)
}

// listAroundGaps returns the names of a listing that skips gaps.
func listAroundGaps(t *testing.T, n *Node, req coord.ListRequest) (names []string) {
	req.Brief = true
	req.SkipsGaps = true
	found, _ := listToEnd(t, n, req)
	for _, at := range found {
		names = append(names, at.Key)
	}
	return names
}

func TestListingSkipsExactlyTheReportedDeadVersions(t *testing.T) {
	n := openTestNode(t, NodeOptions{CheckInvariants: true})
	random := rand.New(rand.NewPCG(1, 2))
	name := func() string { return fmt.Sprint(random.IntN(30)) }
	visible := map[string]bool{} // visible tells whether each name is deleted.
	for step := range int64(2000) {
		key := name()
		visible[key] = random.IntN(4) > 0
		v := testVersion(step+1, nil)
		v.Tombstone = visible[key]
		mustApply(t, n, key, v)

		reported := slices.Sorted(slices.Values([]string{name(), name(), name()}))
		hideHeld(t, n, reported...)
		maps.DeleteFunc(visible, func(key string, dead bool) bool { return dead && slices.Contains(reported, key) })

		req := coord.ListRequest{Keyspace: "t", Order: coord.ByName, Start: name(), End: name(), Limit: 2}
		outside := func(key string) bool { return key < req.Start || key >= req.End }
		want := slices.DeleteFunc(slices.Sorted(maps.Keys(visible)), outside)
		if step%2 == 0 {
			req.Order = coord.ByNameReversed
			slices.Reverse(want)
		}
		if got := listAroundGaps(t, n, req); !slices.Equal(got, want) {
			t.Fatalf("step %d: %+v lists %q, want %q", step, req, got, want)
		}
	}
	if all, _ := listToEnd(t, n, byName()); len(all) != 30 {
		t.Errorf("a listing that does not skip has %d names, want all 30", len(all))
	}
}

func TestReportsInAnyOrderEndInOneGap(t *testing.T) {
	n := openTestNode(t, NodeOptions{})
	var keys []string
	for i := range 3 * maxHideVisits {
		keys = append(keys, fmt.Sprintf("%04d", i))
		mustApply(t, n, keys[i], deletion(1))
	}
	hideHeld(t, n, keys[20:]...)
	hideHeld(t, n, keys[:10]...)
	hideHeld(t, n, keys[5:25]...)

	listed := listAroundGaps(t, n, byName())
	skipped := n.Stats().Gaps.SkippedNames
	if gaps := len(n.gaps.Of("t")); gaps != 1 || listed != nil || skipped != uint64(len(keys)) {
		t.Errorf("%d gaps have saved %d of %d names, and left %q", gaps, skipped, len(keys), listed)
	}
}

func TestHiddenValueIsListedAgainIfTheClockGoesBack(t *testing.T) {
	var ahead atomic.Int64
	n := openTestNode(t, NodeOptions{Wall: func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }})
	mustApply(t, n, "a", expiringVersion(1, time.Now().Add(time.Hour).UnixNano(), 1))
	ahead.Store(int64(2 * time.Hour))
	hideHeld(t, n, "a")
	whileAhead := listAroundGaps(t, n, byName())

	ahead.Store(0)
	afterwards := listAroundGaps(t, n, byName())
	deleteAndHide(t, n, "b")
	if got := fmt.Sprint(whileAhead, afterwards, listAroundGaps(t, n, byName())); got != "[] [a] [a]" {
		t.Errorf("the listings are %s", got)
	}
}
