package turns

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
)

var jobs = Name{"shop", "job/"}

// queue makes requests wait in order, each for a number of keys. Their turns arrive on the result.
func queue(ctx context.Context, ls *Lines, keys ...int) chan *Turn {
	begun := make(chan *Turn, len(keys))
	for _, n := range keys {
		go func() { begun <- ls.Await(ctx, jobs, n) }()
		synctest.Wait()
	}
	return begun
}

func wantBegun(t *testing.T, begun chan *Turn, want int) {
	t.Helper()
	synctest.Wait()
	if len(begun) != want {
		t.Fatalf("%d turns have begun, want %d", len(begun), want)
	}
}

func TestGroupHasAsManyRequestsAsFitItsRoom(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var ls Lines
		begun := queue(t.Context(), &ls, 1, 2, 2, 9)
		wantBegun(t, begun, 1)
		(<-begun).End(5)

		wantBegun(t, begun, 2)
		for range 2 {
			turn := <-begun
			if turn.Others() != 2 {
				t.Errorf("the others take %d keys, want 2", turn.Others())
			}
			turn.End(5)
		}

		wantBegun(t, begun, 1)
		(<-begun).End(5)
		if len(ls.byName) != 0 {
			t.Errorf("%d lines remain", len(ls.byName))
		}
	})
}

func TestSlowGroupStopsHoldingBackTheNext(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var ls Lines
		begun := queue(t.Context(), &ls, 1, 1, 1)
		slow := <-begun
		time.Sleep(maxHold)
		wantBegun(t, begun, 1)

		slow.End(1)
		wantBegun(t, begun, 1)
		(<-begun).End(1)
		(<-begun).End(1)
	})
}

func TestRequestBehindSlowGroupsGoesOnAlone(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var ls Lines
		ctx, cancel := context.WithTimeout(t.Context(), maxHold*3/2)
		defer cancel()
		begun := queue(ctx, &ls, 1, 1, 1)
		<-ctx.Done()
		wantBegun(t, begun, 3)
		for range 3 {
			(<-begun).End(1)
		}
	})
}

func TestRequestThatGivesUpLeavesTheLine(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var ls Lines
		first := ls.Await(t.Context(), jobs, 1)
		ctx, cancel := context.WithCancel(t.Context())
		begun := queue(ctx, &ls, 1)
		cancel()
		if turn := <-begun; turn != nil {
			t.Error("the request has a turn")
		}

		first.End(1)
		if len(ls.byName) != 0 {
			t.Errorf("%d lines remain", len(ls.byName))
		}
	})
}
