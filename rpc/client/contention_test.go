package client

import (
	"testing"
	"time"
)

func TestConflictPauseFollowsTheFailedRun(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		conflicts       int
		run, left, want time.Duration
	}{
		"begins with the run":           {1, 20 * ms, time.Minute, 20 * ms},
		"doubles":                       {3, 20 * ms, time.Minute, 80 * ms},
		"ends at 16 runs":               {1000, 20 * ms, time.Minute, 320 * ms},
		"shrinks with the time left":    {1000, 20 * ms, 3200 * ms, 200 * ms},
		"keeps 0.1 s near the deadline": {1000, 20 * ms, 500 * ms, 100 * ms},
		"grows with a coarse clock":     {1000, 0, time.Minute, 100 * ms},
	} {
		if got := conflictPause(c.conflicts, c.run, c.left); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
