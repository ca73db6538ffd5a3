package client

import (
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
	"github.com/pairdb/coordinator/rpc/coordinatorpb"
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
			if got := k.stamp(time.Now()); got != c.want {
				t.Errorf("after %s, the stamp is %d, want %d", name, got, c.want)
			}
		})
	}
}

func TestReceiptTag(t *testing.T) {
	long := "{" + strings.Repeat("x", maxReceiptTag+1) + "}"
	for name, want := range map[string]string{"a/{7}/{8}": "{7}", "a": "", "{}{7}": "", "{\n}": "", long: ""} {
		for _, step := range []*coordinatorpb.Step{
			{Key: name}, {Range: &coordinatorpb.KeyRange{Prefix: name}}, {Range: &coordinatorpb.KeyRange{Start: name}},
		} {
			req := &coordinatorpb.TransactRequest{Then: []*coordinatorpb.Step{{Key: "plain"}, step}}
			if got := (&commitCall{request: req}).receiptTag(); got != want {
				t.Errorf("the tag for %v is %q, want %q", step, got, want)
			}
		}
	}
}
