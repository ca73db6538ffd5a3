package fringe_test

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/fringe"
)

// The moment of these tries is at the time 1000, and all clocks have passed 900.
const at, passed = 1000, 900

// pair is an executor and a voucher with equal digests, whose range is the names from k on.
type pair struct {
	executor, voucher fringe.Witness
	ignores           func(string) bool
}

func newPair() *pair {
	w := fringe.Witness{Parts: []coord.Part{0}, Took: ms}
	w.Reach = time.Second
	p := &pair{executor: w, voucher: w}
	p.executor.Executes = w.Parts
	p.executor.Digests = []uint64{0}
	p.voucher.Digests = []uint64{0}
	return p
}

func (p *pair) open() *fringe.Try {
	setup := fringe.Setup{Ranges: []coord.Rows{{Start: "k"}}, At: at, Passed: passed, Ignores: p.ignores}
	return fringe.Open(setup, []fringe.Witness{p.executor, p.voucher})
}

func log(w *fringe.Witness, c coord.LoggedChange) {
	w.Changes = append(w.Changes, c)
	w.Digests[0] ^= c.Before.Sum ^ c.After.Sum
}

// head returns a value that expires at a time, or never.
func head(timestamp, expires int64) coord.Head {
	return coord.Head{Timestamp: timestamp, Expires: expires}
}

func change(key string, before, after coord.Head) coord.LoggedChange {
	return coord.LoggedChange{Key: key, Before: coord.LogVersion(key, &before), After: coord.LogVersion(key, &after)}
}

// proposed returns a version under a later ballot.
func proposed(h coord.Head, lock *coord.Lock) coord.Head {
	h.History = h.Repeated()
	h.Timestamp += 10
	h.Lock = lock
	return h
}

func ended(h coord.Head) coord.Head { return (&coord.Version{Head: proposed(h, nil)}).Ended().Head }

// passes lets the executor pass an expired value of k.
func (p *pair) passes(h coord.Head) {
	v := coord.ExpiredVersion{Position: coord.Position{Key: "k"}, Value: coord.ValueID(&h), Expires: h.Expires}
	p.executor.Walked.Expired = []coord.ExpiredVersion{v}
}

func store(t *fringe.Try, found coord.Head) {
	t.Stored([]coord.KeyVersion{{Key: "k", Version: coord.Version{Head: found}}})
}

// trail records the stages of a try.
type trail []fringe.Stage

func (tr *trail) of(t *fringe.Try) *fringe.Try {
	*tr = append(*tr, t.Stage())
	return t
}

// checking returns a try that has stored a recent expiry.
func checking(p *pair, tr *trail) *fringe.Try {
	recent := head(1, passed+1)
	p.passes(recent)
	t := tr.of(p.open())
	store(t, ended(recent))
	return tr.of(t)
}

func afterCheck(executor, voucher []coord.LoggedChange) func(*pair, *trail) {
	return func(p *pair, tr *trail) {
		t := checking(p, tr)
		t.Fetched([][]coord.LoggedChange{executor, voucher}, true)
		tr.of(t)
	}
}

const (
	final, doubting, storing, checks, awaiting = fringe.Final, fringe.Doubting, fringe.Storing, fringe.Checking,
		fringe.Awaiting
	touched, forgotten = fringe.Touched, fringe.Forgotten
)

type story struct {
	want trail
	run  func(*pair, *trail)
}

var stories = map[string]story{
	"a change beyond a complete page is harmless": {trail{final}, func(p *pair, tr *trail) {
		p.executor.Walked = coord.Walked{Complete: true, Last: "m"}
		log(&p.voucher, change("n", head(1, 0), head(2, 0)))
		tr.of(p.open())
	}},
	"a change of the last row of a page touches": {trail{touched}, func(p *pair, tr *trail) {
		p.executor.Walked = coord.Walked{Complete: true, Last: "m"}
		log(&p.voucher, change("m", head(1, 0), head(2, 0)))
		tr.of(p.open())
	}},
	"a change in a proven folder is harmless": {trail{final}, func(p *pair, tr *trail) {
		p.ignores = func(string) bool { return true }
		log(&p.voucher, change("m", head(1, 0), head(2, 0)))
		tr.of(p.open())
	}},
	"a change of an included key touches": {trail{final, touched}, func(p *pair, tr *trail) {
		log(&p.voucher, change("a", head(1, 0), head(2, 0)))
		t := tr.of(p.open())
		t.Extend(coord.Rows{Keys: []coord.Position{{Key: "a"}}})
		tr.of(t)
	}},
	"a lock on an included key is awaited": {trail{final, awaiting}, func(p *pair, tr *trail) {
		t := tr.of(p.open())
		t.Extend(coord.Rows{Keys: []coord.Position{{Key: "a"}}})
		t.Walked(&coord.Walked{Locks: []coord.LockedVersion{{Key: "a", Lock: 1}}})
		tr.of(t)
	}},
	"an old expiry that nobody doubts is settled": {trail{doubting, final}, func(p *pair, tr *trail) {
		p.passes(head(1, passed))
		t := tr.of(p.open())
		t.Doubted(nil)
		tr.of(t)
	}},
	"an extension under way touches": {trail{doubting, storing, touched}, func(p *pair, tr *trail) {
		p.passes(head(1, passed))
		t := tr.of(p.open())
		t.Doubted([]int{0})
		store(tr.of(t), head(2, 2*at))
		tr.of(t)
	}},
	"a doubted expiry is stored, and then checked": {trail{doubting, storing, checks}, func(p *pair, tr *trail) {
		p.passes(head(1, passed))
		t := tr.of(p.open())
		t.Doubted([]int{0})
		store(tr.of(t), ended(head(1, passed)))
		tr.of(t)
	}},
	"included keys need the check too": {trail{storing, checks, final, checks, touched}, func(p *pair, tr *trail) {
		t := checking(p, tr)
		t.Fetched(nil, true)
		tr.of(t).Extend(coord.Rows{Keys: []coord.Position{{Key: "a"}}})
		tr.of(t).Fetched([][]coord.LoggedChange{{change("a", head(1, 0), head(2, 0))}}, true)
		tr.of(t)
	}},
	"a recent expiry is stored, and then checked": {trail{storing, checks, final}, afterCheck(
		[]coord.LoggedChange{change("k", head(1, passed+1), ended(head(1, passed+1)))}, nil,
	)},
	"an expiry that only one node has stored is read": {trail{storing}, func(p *pair, tr *trail) {
		log(&p.executor, change("k", head(1, passed+1), ended(head(1, passed+1))))
		tr.of(p.open())
	}},
	"the check covers the voucher": {trail{storing, checks, touched}, afterCheck(
		nil, []coord.LoggedChange{change("m", head(1, 0), head(2, 0))},
	)},
	"the check meets new locks": {trail{storing, checks, awaiting}, afterCheck(
		[]coord.LoggedChange{change("m", head(1, 0), proposed(head(1, 0), new(coord.Lock)))}, nil,
	)},
	"a later expiry that is stored meanwhile touches": {trail{storing, checks, touched}, afterCheck(
		[]coord.LoggedChange{change("m", head(1, at+1), ended(head(1, at+1)))}, nil,
	)},
	"a check needs complete logs": {trail{storing, checks, forgotten}, func(p *pair, tr *trail) {
		t := checking(p, tr)
		t.Fetched(nil, false)
		tr.of(t)
	}},
	"no value is live beside a later one that is stored as expired": {trail{touched}, func(p *pair, tr *trail) {
		p.voucher.Ended = at + 2
		p.executor.Walked.NextExpiry = at + 1
		tr.of(p.open())
	}},
	"a stored expiry before all live ones is harmless": {trail{final}, func(p *pair, tr *trail) {
		p.voucher.Ended = at + 1
		p.executor.Walked.NextExpiry = at + 2
		tr.of(p.open())
	}},
}

func tell(name string) error {
	var got trail
	stories[name].run(newPair(), &got)
	if want := stories[name].want; !slices.Equal(got, want) {
		return fmt.Errorf("%s: the stages are %v, want %v", name, got, want)
	}
	return nil
}

func TestQuery_TryTakesItsStages(t *testing.T) {
	for _, name := range slices.Sorted(maps.Keys(stories)) {
		if err := tell(name); err != nil {
			t.Error(err)
		}
	}
}
