package cluster

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestHarness_HealAwaitsDelayedMessages(t *testing.T) {
	faults := map[string]func(*Cluster){
		"delay":          func(c *Cluster) { c.SetDelay(time.Second) },
		"late responses": func(c *Cluster) { c.SetLateResponses(100) },
	}
	for name, fault := range faults {
		t.Run(name, func(t *testing.T) {
			InVirtualTime(t, func(t *testing.T) {
				const sent = 100
				c := New(t, Config{})
				route := newRoute(c, "here", "there")
				fault(c)
				var arrived atomic.Int64
				for range sent {
					go func() {
						route.carry(t.Context(), response)
						arrived.Add(1)
					}()
				}
				time.Sleep(100 * time.Millisecond) // A response becomes late after its usual latency.

				c.Heal()
				synctest.Wait()
				if got := arrived.Load(); got != sent {
					t.Errorf("%d of %d messages have arrived", got, sent)
				}
				time.Sleep(time.Minute) // If some have not, they must not outlive the test.
			})
		})
	}
}

func TestHarness_LateResponseDoesNotOutlastItsCall(t *testing.T) {
	InVirtualTime(t, func(t *testing.T) {
		const latency = time.Millisecond
		c := New(t, Config{Latency: latency})
		route := newRoute(c, "here", "there")
		c.SetLateResponses(100)

		ctx, cancel := context.WithTimeout(t.Context(), 2*latency)
		defer cancel()
		if route.carry(ctx, response) {
			t.Error("the response has arrived after the end of its call")
		}
	})
}
