package watch

import (
	"testing"

	"github.com/pairdb/coordinator/coord"
)

// With one replica, a version can be committed by a joining node alone, which may have
// stored it before its log was followed. A watch begins again once the node has joined.
func TestFollowerOfAJoiningNode(t *testing.T) {
	const old, joining = 1, 2
	for _, quorum := range []int{1, 2} {
		ring := func(epoch uint64, role diskRole) *followedRing {
			r := &followedRing{epoch: epoch, disks: map[uint64]diskRole{old: diskStays}, quorum: quorum}
			if role != 0 {
				r.disks[joining] = role
			}
			return r
		}
		end := map[uint64]coord.ChangesPage{old: {Next: 5}, joining: {Next: 7}}
		var f follower
		if !f.follow(ring(1, 0), end) || !f.follow(ring(2, diskJoins), end) {
			t.Fatalf("quorum %d: the watch begins again before the node has joined", quorum)
		}
		f.settle("shop")
		resumed, err := resume(f.token, "shop")
		if err != nil {
			t.Fatal(err)
		}
		for name, f := range map[string]*follower{"watch": &f, "resumed watch": resumed} {
			if continues := f.follow(ring(3, diskStays), end); continues != (quorum > 1) {
				t.Errorf("quorum %d: %s continues: %t", quorum, name, continues)
			}
		}
	}
}
