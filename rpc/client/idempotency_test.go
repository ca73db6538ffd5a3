package client

import (
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
)

func TestStamps(t *testing.T) {
	var k *clusterClock
	read := func(ms int64, took time.Duration) {
		k.observe(&call{began: time.Now().Add(-took), advice: advice{timed: true, timeMs: ms}}, nil)
	}
	late := func(ago time.Duration) {
		k.observe(new(call), &Error{lateStamp: true})
		time.Sleep(ago)
	}
	for name, c := range map[string]struct {
		after func()
		want  int64
	}{
		"an hour":          {func() { time.Sleep(time.Hour) }, 3_600_007},
		"over an hour":     {func() { time.Sleep(time.Hour + 1) }, 0},
		"a sleep":          {func() { k.readAtWall = k.readAtWall.Add(-2 * time.Second) }, 0},
		"a clock set back": {func() { k.readAtWall = k.readAtWall.Add(2 * time.Second) }, 0},
		"an earlier time":  {func() { read(5, 0) }, 5},
		"no time":          {func() { read(0, time.Minute) }, 0},
		"a slow response":  {func() { read(5, time.Minute) }, 7},
		"a large value":    {func() { k.observe(new(call), nil) }, 7},
		"a late stamp":     {func() { late(10*time.Minute - 1) }, 0},
		"its pause":        {func() { late(10 * time.Minute) }, 600_007},
		"a busy key":       {func() { k.observe(new(call), &Error{Reason: "OUTCOME_UNKNOWN"}) }, 7},
	} {
		virtualtime.Test(t, func(t *testing.T) {
			k = new(clusterClock)
			read(7, 0)
			c.after()
			if got := k.stamp(&call{began: time.Now(), due: time.Now().Add(20 * time.Second)}); got != c.want {
				t.Errorf("after %s, the stamp is %d, want %d", name, got, c.want)
			}
		})
	}
}
