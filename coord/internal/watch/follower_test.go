package watch

import (
	"testing"
	"time"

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
		resumed, err := resumeIn("shop", f.token)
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

// A version may be on the two leaving nodes after the watch's positions, and on the two joining ones before them.
func TestFollowerOfAPartitionWhoseMajorityMoves(t *testing.T) {
	ends := map[uint64]coord.ChangesPage{1: {Next: 5}, 2: {Next: 5}, 3: {Next: 5}, 4: {Next: 5}, 5: {Next: 5}}
	var f follower
	follow := func(epoch uint64, disks map[uint64]diskRole) bool {
		return f.follow(&followedRing{epoch: epoch, disks: disks, quorum: 2}, ends)
	}
	follow(1, map[uint64]diskRole{1: diskStays, 2: diskStays, 3: diskStays})
	if !follow(2, map[uint64]diskRole{1: diskLeaves, 2: diskLeaves, 3: diskStays, 4: diskJoins, 5: diskJoins}) {
		t.Fatal("the watch begins again before the partition has moved")
	}

	for id := range f.logs {
		f.read(id, &coord.ChangesPage{Next: 5, Epoch: 2}, nil, time.Now())
	}
	if follow(3, map[uint64]diskRole{3: diskStays, 4: diskStays, 5: diskStays}) {
		t.Error("the watch continues")
	}
}

// Between a cancelled removal and a second one, the node has logged versions that no other log has.
func TestFollowerFromACancelledRemoval(t *testing.T) {
	history := coord.Topology{Migrations: []coord.Migration{
		{Kind: coord.MigrationRemove, Status: coord.MigrationCancelled, Joint: 2},
		{Kind: coord.MigrationRemove, Status: coord.MigrationCompleted, Joint: 4},
	}}
	now := followedRing{
		epoch: 5, disks: map[uint64]diskRole{1: diskStays}, quorum: 1, outdated: outdatedEpoch(&history, "shop", false),
	}
	for epoch, want := range map[uint64]bool{2: false, 4: true} {
		f := follower{epoch: epoch, logs: map[uint64]*followedLog{1: {at: 5}, 2: {at: 5, done: true}}}
		if continues := f.follow(&now, nil); continues != want {
			t.Errorf("a watch from epoch %d continues: %t", epoch, continues)
		}
	}
}

// The watch has never reached two nodes, which share no keys until a migration makes them a quorum.
func TestFollowerWhoseAbsentNodesBecomeAQuorum(t *testing.T) {
	disks := map[uint64]diskRole{1: diskStays, 2: diskStays, 3: diskStays}
	ends := map[uint64]coord.ChangesPage{3: {Next: 5}}
	var f follower
	for epoch, apart := range []bool{true, true, false} {
		r := &followedRing{epoch: uint64(epoch), disks: disks, quorum: 2}
		r.hasQuorumsWithout = func([]uint64) bool { return apart }
		if continues := f.follow(r, ends); continues != apart {
			t.Errorf("epoch %d: the watch continues: %t", epoch, continues)
		}
	}
}

// logFollower follows one log, in which each change has its position as its version.
type logFollower struct {
	follower
	t *testing.T
}

func newLogFollower(t *testing.T) *logFollower {
	f := &logFollower{t: t}
	f.wall = time.Now
	ring := &followedRing{epoch: 1, disks: map[uint64]diskRole{1: diskStays}, quorum: 1}
	f.follow(ring, map[uint64]coord.ChangesPage{1: {Next: 1}})
	f.settle("shop")
	return f
}

func (f *logFollower) report(key string, at uint64) {
	change := coord.KeyChange{Key: key, Version: coord.Ballot{Timestamp: int64(at)}, At: at}
	f.read(1, &coord.ChangesPage{Changes: []coord.KeyChange{change}, Next: at}, func(string) bool { return true },
		time.Now())
}

func (f *logFollower) expectToken(want uint64) {
	f.t.Helper()
	f.settle("shop")
	resumed, err := resumeIn("shop", f.token)
	if err != nil {
		f.t.Fatal(err)
	}
	if got := resumed.logs[1].at; got != want {
		f.t.Errorf("the token is at %d, want %d", got, want)
	}
}

func TestFollowerTokenPassesOnlyTheSealedReports(t *testing.T) {
	f := newLogFollower(t)
	f.report("a", 2)
	f.seal()
	f.report("a", 3)
	f.expectToken(1)

	f.found(&f.sealed, "a", &coord.Head{Timestamp: 2}, time.Now())
	f.expectToken(2)

	f.seal()
	f.found(&f.sealed, "a", &coord.Head{Timestamp: 3}, time.Now())
	f.expectToken(3)
}

func TestFollowerTokenStaysBeforeAStrandedKeyThatIsReadAgain(t *testing.T) {
	f := newLogFollower(t)
	f.report("a", 2)
	f.seal()
	f.strand("a", f.sealed.keys["a"], []uint64{1})
	f.found(&f.sealed, "a", &coord.Head{}, time.Now())
	f.expectToken(1)

	f.retryStranded(time.Now())
	f.expectToken(1)

	f.found(&f.sealed, "a", &coord.Head{Timestamp: 2}, time.Now())
	f.expectToken(2)
}

// The log reports the end of the lock only after a backlog.
func TestFollowerTokenPassesALockThatANewReadFindsGone(t *testing.T) {
	f := newLogFollower(t)
	f.report("a", 2)
	f.seal()
	cached := finishedRead{began: time.Now().Add(-time.Second)}
	cached.Version.Head = coord.Head{Timestamp: 2, Lock: new(coord.Lock)}
	f.found(&f.sealed, "a", &cached.Version.Head, time.Now())
	f.expectToken(1)

	f.markLocked("a", time.Now())
	f.seal()
	if cached.covers(f.sealed.keys["a"]) {
		t.Error("the read that has found the lock is used again")
	}
	f.found(&f.sealed, "a", &coord.Head{Timestamp: 9}, time.Now())
	f.expectToken(2)
}

func resumeIn(keyspace string, token []byte) (*follower, error) {
	parsed, err := parseToken(token)
	return parsed.resume(keyspace), err
}
