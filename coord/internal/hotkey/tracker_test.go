package hotkey

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
)

func (t *Tracker) heat(keys ...string) {
	for _, key := range slices.Repeat(keys, hotConflicts) {
		t.Conflict("t", key, false)
	}
}

func TestOnlyFrequentConflictsMakeAKeyHot(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		tr := New()
		for range 10 {
			time.Sleep(window / 2)
			tr.heat("busy", coord.LeaseKey("l"))
			tr.Conflict("t", "rare", true)
			if tr.Follow("t", "rare", "busy") == "" {
				t.Fatal("the busy key is not reported")
			}
			if tr.Follow("t", "rare", coord.LeaseKey("l")) != "" || tr.Follow("other", "busy") != "" {
				t.Fatal("another key is reported")
			}
		}
		time.Sleep(hotTime)
		tr.heat("another")
		if token := tr.Follow("t", "busy"); token != "" || tr.Reports() != 10 {
			t.Errorf("a quiet key has the token %q after %d reports, want none after 10", token, tr.Reports())
		}
	})
}

func TestLinkedKeysShareATokenUntilTheLinksEnd(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		keys := strings.Split("0123456789", "")
		trackers := []*Tracker{New(), New(), New()}
		random := rand.New(rand.NewPCG(1, 1))
		tokensAfter := func(among int, partner func(int) int) int {
			for range 3000 {
				time.Sleep(2 * time.Millisecond)
				tr := trackers[random.IntN(3)]
				i := random.IntN(among)
				tr.heat(keys[i], keys[partner(i)])
				tr.Follow("t", keys[i], keys[partner(i)])
			}
			tokens := map[string]bool{}
			for _, tr := range trackers {
				for _, key := range keys {
					tokens[tr.Follow("t", key)] = true
				}
			}
			return len(tokens)
		}
		if n := tokensAfter(9, func(i int) int { return i + 1 }); n != 1 {
			t.Errorf("a chain of keys has %d tokens, want 1", n)
		}
		if n := tokensAfter(10, func(i int) int { return i ^ 1 }); n != 5 {
			t.Errorf("five pairs of keys have %d tokens, want 5", n)
		}
	})
}

func TestCoordinatorsThatShareOnlyOneKeyAgreeOnIt(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		a := New()
		b := New()
		left := strings.Split("0123456789x", "")
		right := strings.Split("abcdefghijx", "")
		for i := 1; i <= disputedWindows; i++ {
			a.heat(left...)
			b.heat(right...)
			a.Conflict("t", "x", true)
			b.Conflict("t", "x", true)
			if agree := a.Follow("t", left...) == b.Follow("t", right...); agree != (i == disputedWindows) {
				t.Errorf("agreement in window %d: %v", i, agree)
			}
			time.Sleep(window)
		}
	})
}

func TestOneLinkJoinsWholeComponents(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		tr := New()
		keys := strings.Split("0123456789", "")
		tr.heat(keys...)
		tr.Follow("t", keys[:5]...)
		tr.Follow("t", keys[5:]...)
		want := tr.Follow("t", "0", "9")
		for _, key := range keys {
			if got := tr.Follow("t", key); got != want {
				t.Errorf("%s has the token %s, want %s", key, got, want)
			}
		}
	})
}

func TestMemoryIsBounded(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		tr := New()
		for i := range 2 * maxKeys {
			tr.Conflict("t", fmt.Sprint(i), false)
		}
		tr.heat("new")
		if token := tr.Follow("t", "new"); len(tr.keys) > maxKeys || token == "" {
			t.Errorf("%d keys are tracked, and a new hot key has the token %q", len(tr.keys), token)
		}
	})
}

func TestTokensDoNotIdentifyKeys(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		tr := New()
		tokens := map[string]bool{}
		for i := range 5000 {
			tr.heat(fmt.Sprint(i))
			tokens[tr.Follow("t", fmt.Sprint(i))] = true
		}
		if len(tokens) != 256 {
			t.Errorf("5000 keys have %d tokens, want 256", len(tokens))
		}
	})
}
