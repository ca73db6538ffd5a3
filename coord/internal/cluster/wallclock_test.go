package cluster

import (
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/virtualtime"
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
