package cluster

import (
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
)

// The rate also holds for little data, and for values that need many seconds.
func TestThrottleIsAtMostOneSecondAhead(t *testing.T) {
	for _, c := range []struct{ rate, size int64 }{
		{1 << 10, 100},
		{1 << 10, coord.MaxValueBytes},
		{64 << 20, coord.MaxValueBytes},
	} {
		virtualtime.Test(t, func(t *testing.T) {
			const values = 30
			throttle := NewThrottle(c.rate)
			began := time.Now()
			for range values {
				if err := Spend(t.Context(), throttle, c.size); err != nil {
					t.Fatal(err)
				}
			}
			want := time.Duration(values*c.size) * time.Second / time.Duration(c.rate)
			if ahead := (want - time.Since(began)).Round(time.Millisecond); ahead < 0 || ahead > time.Second {
				t.Errorf("%d values of %d bytes at %d bytes per second: %v ahead, want 0 to 1s",
					values, c.size, c.rate, ahead)
			}
		})
	}
}

func TestBulkWorkYieldsToBusyClients(t *testing.T) {
	for _, c := range []struct {
		operations   int64
		work, wanted time.Duration
	}{
		{busyOperations - 1, time.Second, 0},
		{busyOperations, 10 * time.Millisecond, 20 * time.Millisecond},
		{busyOperations, time.Minute, maxYield},
	} {
		virtualtime.Test(t, func(t *testing.T) {
			var inFlight InFlight
			inFlight.active.Store(c.operations)
			began := time.Now()
			if busy := inFlight.Yield(t.Context(), c.work); time.Since(began) != c.wanted || busy != (c.wanted > 0) {
				t.Errorf("%+v: it rests for %v, busy: %t", c, time.Since(began), busy)
			}
		})
	}
}
