package kv

import (
	"context"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/protocol"
)

// sleeper returns an operation that only waits to be woken.
func sleeper(x *Executor) *operation {
	return &operation{x: x, machine: new(protocol.Read), refs: 1, wakeAt: protocol.Never}
}

func newSleepers(t *testing.T) *Executor {
	c, err := cluster.New(t.Context(), cluster.Options{Metadata: noNodes{}, Wall: time.Now, TenantCacheSize: 1})
	if err != nil {
		t.Fatal(err)
	}
	return New(c, nil, Options{})
}

// sleepUntil sets the alarm as setAlarm does, and returns the result of
// alarms.set.
func (o *operation) sleepUntil(at protocol.Instant) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.wakeAt = at
	return o.x.alarms.set(o, at)
}

func (o *operation) awake() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.wakeAt == protocol.Never
}

// Each operation is woken at its time, at most two ticks late. No operation
// stays in a slot after that.
func TestAlarmsRing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newSleepers(t)
		var all []*operation
		reach := alarmTick * (alarmSlots - 2)
		for i := range 2000 {
			o := sleeper(c)
			after := time.Duration(rand.Int64N(int64(reach)))
			if !o.sleepUntil(c.cluster.Now().Add(after)) {
				t.Fatalf("the alarm of operation %d, in %v, is rejected", i, after)
			}
			all = append(all, o)
			if i%100 == 0 {
				time.Sleep(alarmTick / 3)
			}
		}
		due := make(map[*operation]protocol.Instant, len(all))
		for _, o := range all {
			o.mu.Lock()
			due[o] = o.wakeAt
			o.mu.Unlock()
		}
		for range alarmSlots {
			time.Sleep(alarmTick)
			synctest.Wait()
			now := c.cluster.Now()
			for o, at := range due {
				switch awake := o.awake(); {
				case at == protocol.Never: // it rang before the test looked
				case awake && now < at:
					t.Fatalf("an operation was woken at %v, not %v", time.Duration(now), time.Duration(at))
				case !awake && now > at.Add(2*alarmTick):
					t.Fatalf("an operation sleeps at %v, its alarm was for %v", time.Duration(now), time.Duration(at))
				}
				if o.awake() {
					delete(due, o)
				}
			}
		}
		if n := c.alarms.waiting.Load(); n != 0 || len(due) != 0 {
			t.Errorf("%d operations lie in slots and %d sleep", n, len(due))
		}
		time.Sleep(time.Second)
		synctest.Wait()
		if c.alarms.ticking.Load() {
			t.Error("the timer is armed for nobody")
		}
	})
}

// The wheel reports that it cannot wake a waiting operation earlier. A later
// time, or one beyond the wheel, wakes too early.
func TestAlarmsSayWhatTheyCannot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newSleepers(t)
		o := sleeper(c)
		if !o.sleepUntil(c.cluster.Now().Add(20*time.Millisecond)) || !o.sleepUntil(c.cluster.Now().Add(time.Hour)) {
			t.Error("a time in reach, or a later one then, is rejected")
		}
		if o.sleepUntil(c.cluster.Now().Add(time.Millisecond)) {
			t.Error("an earlier time is promised to one who lies in a later slot")
		}
		time.Sleep(20*time.Millisecond + 2*alarmTick)
		synctest.Wait()
		if !o.awake() {
			t.Error("not woken at the time that was set first")
		}
		far := sleeper(c)
		if !far.sleepUntil(c.cluster.Now().Add(time.Hour)) {
			t.Error("a time beyond the wheel is rejected")
		}
		time.Sleep(alarmTick * (alarmSlots + 1))
		synctest.Wait()
		if !far.awake() {
			t.Error("not woken at the end of the wheel")
		}
	})
}

// Many alarms are set while others ring.
func TestAlarmsAreSetWhileOthersRing(t *testing.T) {
	c := newSleepers(t)
	var group sync.WaitGroup
	for range 8 {
		group.Go(func() {
			operations := make([]*operation, 50)
			for i := range operations {
				operations[i] = sleeper(c)
			}
			for end := time.Now().Add(200 * time.Millisecond); time.Now().Before(end); {
				for _, o := range operations {
					if o.awake() && !o.sleepUntil(c.cluster.Now().Add(time.Duration(rand.Int64N(int64(3*time.Millisecond))))) {
						o.wake() // as its own timer would
					}
				}
			}
			for _, o := range operations {
				for deadline := time.Now().Add(10 * time.Second); !o.awake(); time.Sleep(time.Millisecond) {
					if time.Now().After(deadline) {
						t.Error("an operation was never woken")
						return
					}
				}
			}
		})
	}
	group.Wait()
}

// noNodes is a metadata store with an empty topology, and nothing else.
type noNodes struct{ coord.Metadata }

func (noNodes) Topology(context.Context) (coord.Topology, error) { return coord.Topology{}, nil }
