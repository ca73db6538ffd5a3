package latency

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
)

func TestDecisionIsSteady(t *testing.T) {
	const (
		fast = 10 * time.Millisecond
		idle = 5 * time.Second
	)
	// hiccups returns a number of slow commits among fast ones.
	hiccups := func(count, among int, took time.Duration) func(int) time.Duration {
		return func(n int) time.Duration {
			if n%among < count {
				return took
			}
			return fast
		}
	}
	for name, test := range map[string]struct {
		commit func(n int) time.Duration
		every  time.Duration // every is the least time between the starts of two commits.
		slow   bool
	}{
		"slow and busy":               {hiccups(1, 1, 3*time.Second), 0, true},
		"slow and idle":               {hiccups(1, 1, time.Second), idle, true},
		"every second commit is slow": {hiccups(1, 2, 3*time.Second), 0, true},
		"around the threshold": {func(n int) time.Duration {
			if n/40%2 == 0 {
				return slowCommit + fast
			}
			return slowCommit - fast
		}, 0, true},
		"out of burst credit":   {hiccups(1, 1, 250*time.Millisecond), 0, true},
		"mediocre":              {hiccups(1, 1, 100*time.Millisecond), 0, false},
		"frequent hiccups":      {hiccups(1, 300, time.Second), 0, false},
		"a long hiccup":         {hiccups(1, 6000, 8*time.Second), 0, false},
		"two hiccups when idle": {hiccups(2, 6, time.Second), idle, false},
	} {
		virtualtime.Test(t, func(t *testing.T) {
			m := NewMonitor()
			ctx, stop := context.WithCancel(t.Context())
			var committer sync.WaitGroup
			committer.Go(func() {
				for n := 0; ctx.Err() == nil; n++ {
					m.Begin()
					time.Sleep(test.commit(n))
					m.End()
					backoff.Sleep(ctx, test.every-test.commit(n))
				}
			})
			defer committer.Wait()
			defer stop()

			for second := range 120 {
				time.Sleep(time.Second)
				m.Sample()
				undecided := test.slow && second < windowSamples
				if !undecided && (m.Slow() > 0) != test.slow {
					t.Errorf("%s: after %d s, Slow is %v", name, second, m.Slow())
					return
				}
			}
		})
	}
}

func TestExpectedFollowsTheDiskButNoHiccup(t *testing.T) {
	const fast, slow = time.Millisecond, 250 * time.Millisecond
	virtualtime.Test(t, func(t *testing.T) {
		m := NewMonitor()
		for i, step := range []struct {
			commits    int
			took, want time.Duration
		}{
			{recentCommits, fast, fast},
			{1, slow, fast},
			{1, slow, slow},
			{recentCommits - 1, fast, fast},
		} {
			for range step.commits {
				time.Sleep(time.Millisecond)
				m.Begin()
				time.Sleep(step.took)
				m.End()
			}
			if got := m.Expected(); got != step.want {
				t.Errorf("step %d: got %v, want %v", i, got, step.want)
			}
		}
	})
}
