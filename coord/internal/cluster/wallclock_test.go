package cluster

import (
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
)

// skewedReplica is a replica whose wall clock is ahead of the local clock.
type skewedReplica struct {
	idleReplica
	ahead time.Duration
}

func (r skewedReplica) Heartbeat() coord.Heartbeat {
	return coord.Heartbeat{Incarnation: 1, Wall: time.Now().Add(r.ahead), At: time.Now()}
}

func TestClockFollowsMajorityOfNodes(t *testing.T) {
	for name, c := range map[string]struct {
		ahead   []time.Duration
		unheard int
		want    time.Duration
	}{
		"within the tolerance": {ahead: []time.Duration{clockTolerance, clockTolerance, clockTolerance}},
		"minority ahead":       {ahead: []time.Duration{0, 0, time.Hour}},
		"half ahead":           {ahead: []time.Duration{0, time.Hour}},
		"majority unheard":     {ahead: []time.Duration{time.Hour}, unheard: 2},
		"majority ahead":       {ahead: []time.Duration{0, time.Minute, time.Hour}, want: time.Minute},
		"majority behind":      {ahead: []time.Duration{-time.Hour, -time.Minute}, unheard: 1, want: -time.Minute},
	} {
		virtualtime.Test(t, func(t *testing.T) {
			var members []*Peer
			for _, ahead := range c.ahead {
				members = append(members, &Peer{Replica: skewedReplica{ahead: ahead}})
			}
			for range c.unheard {
				members = append(members, &Peer{Replica: idleReplica{}})
			}
			clock := newClock(time.Now, func() []*Peer { return members })
			if got := time.Until(clock.Wall()); got != c.want {
				t.Errorf("%s: the correction is %v, want %v", name, got, c.want)
			}
		})
	}
}

func TestClockToleratesTheRoundTrip(t *testing.T) {
	const ms = time.Millisecond
	for _, c := range []struct{ trip, ahead, want time.Duration }{
		{ms, -102 * ms, -102 * ms}, {200 * ms, -300 * ms, 0}, {200 * ms, -301 * ms, -301 * ms},
		{time.Minute, -2001 * ms, -2001 * ms},
		{200 * ms, 100 * ms, 0}, {200 * ms, 101 * ms, 101 * ms}, // No delay makes a node look ahead.
	} {
		virtualtime.Test(t, func(t *testing.T) {
			node := &Peer{Replica: skewedReplica{ahead: c.ahead}}
			node.Mean.Store(int64(c.trip))
			if got := newClock(time.Now, func() []*Peer { return []*Peer{node} }).Correction(); got != c.want {
				t.Errorf("%+v: the correction is %v", c, got)
			}
		})
	}
}

func TestOnlyAMajorityOfAllMembersEndsACorrection(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		same := &Peer{Replica: skewedReplica{}}
		other := &Peer{Replica: skewedReplica{ahead: -time.Minute}}
		down := &Peer{Replica: idleReplica{}}
		var members []*Peer
		clock := newClock(time.Now, func() []*Peer { return members })
		for i, step := range []struct {
			members []*Peer
			want    time.Duration
		}{
			{[]*Peer{same, same, other, other, other}, -time.Minute},
			{[]*Peer{same, same, other, down, down}, -time.Minute},
			{[]*Peer{same, down, down, down, down}, -time.Minute},
			{[]*Peer{same, other}, -time.Minute},
			{[]*Peer{same, same, down}, 0},
		} {
			members = step.members
			time.Sleep(time.Second)
			if got := time.Until(clock.Wall()); got != step.want {
				t.Errorf("step %d: the correction is %v, want %v", i, got, step.want)
			}
		}
	})
}

func TestClockLagCoversTheClocksThatOthersMayFollow(t *testing.T) {
	const tolerances = 2 * clockTolerance
	for name, c := range map[string]struct {
		ahead   []time.Duration
		unheard int
		want    time.Duration
	}{
		"all agree":      {ahead: []time.Duration{0, 0, 0}, want: tolerances},
		"one ahead":      {ahead: []time.Duration{0, 0, time.Hour}, want: tolerances},
		"one behind":     {ahead: []time.Duration{-time.Second, 0, 0}, want: time.Second + tolerances},
		"one far behind": {ahead: []time.Duration{-time.Hour, 0, 0}, want: maxDisagreement + tolerances},
		"one unheard":    {ahead: []time.Duration{0, 0}, unheard: 1, want: maxDisagreement + tolerances},
	} {
		virtualtime.Test(t, func(t *testing.T) {
			var members []*Peer
			for _, ahead := range c.ahead {
				members = append(members, &Peer{Replica: skewedReplica{ahead: ahead}})
			}
			for range c.unheard {
				members = append(members, &Peer{Replica: idleReplica{}})
			}
			clock := newClock(time.Now, func() []*Peer { return members })
			if got := time.Since(clock.Passed()); got != c.want {
				t.Errorf("%s: the lag is %v, want %v", name, got, c.want)
			}
		})
	}
}
