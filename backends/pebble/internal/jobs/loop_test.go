package jobs

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
)

// runFor runs a job for some virtual time, and returns the seconds at which it has worked and warned.
func runFor(t *testing.T, d time.Duration, work func(Signal) (time.Duration, error)) (worked, warned []int) {
	virtualtime.Test(t, func(t *testing.T) {
		began := time.Now()
		second := func() int { return int(time.Since(began) / time.Second) }
		wake := NewSignal()
		job := Job{Task: "test", Delay: time.Second, Wake: wake, Work: func(context.Context) (time.Duration, error) {
			worked = append(worked, second())
			return work(wake)
		}}

		ctx, cancel := context.WithTimeout(t.Context(), d+time.Millisecond)
		defer cancel()
		job.Run(ctx, func(error) { warned = append(warned, second()) })
	})
	return worked, warned
}

func TestLoop(t *testing.T) {
	failure := errors.New("failure")
	for name, c := range map[string]struct {
		rest           time.Duration
		err            error
		wakesItself    bool
		worked, warned []int
	}{
		"a job rests as long as it asks": {rest: 5 * time.Second, worked: []int{1, 6, 11}},
		"a finished job waits":           {rest: UntilWoken, worked: []int{1}},
		"a failed job tries again":       {rest: UntilWoken, err: failure, worked: []int{1, 11}, warned: []int{1, 11}},
		"a failure that wakes its job causes no busy loop, and few warnings": {
			rest: time.Hour, err: failure, wakesItself: true,
			worked: []int{1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11}, warned: []int{1, 11},
		},
	} {
		worked, warned := runFor(t, 11*time.Second, func(wake Signal) (time.Duration, error) {
			if c.wakesItself {
				wake.Notify()
			}
			return c.rest, c.err
		})
		if !slices.Equal(worked, c.worked) || !slices.Equal(warned, c.warned) {
			t.Errorf("%s: worked at %v and warned at %v, want %v and %v", name, worked, warned, c.worked, c.warned)
		}
	}
}
