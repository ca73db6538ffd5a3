package cluster

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pairdb/coordinator/coord"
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

// finishedKinds receives the kinds of calls, in the order of their responses.
type finishedKinds chan coord.CallKind

func (f finishedKinds) Done(call *coord.Call) { f <- call.Kind }

func TestHarness_MessagesOfRoundsKeepTheirOrderWithinAnInstant(t *testing.T) {
	Run(t, Config{Latency: time.Millisecond}, func(c *Cluster) {
		node := c.Node("n1")
		l := newLink(newProcess(), newRoute(c, "here", node.ID), node, coord.StorageNode{})
		defer l.Close()
		epoch := c.Topology().Epoch
		keys := []coord.RoundKey{{Token: c.Token("k"), Key: "k"}}
		kinds := []coord.CallKind{coord.CallPrepareKeys, coord.CallReleaseKeys}

		for range 100 {
			var ballot coord.Version
			ballot.Timestamp = time.Now().UnixNano()
			ballot.Writer = coord.Writer{ID: "here", Incarnation: 1}
			finished := make(finishedKinds, len(kinds))
			for _, kind := range kinds {
				l.Do(&coord.Call{
					Kind: kind, Intent: coord.IntentWrite, Keyspace: Tenant, Key: "k", Token: keys[0].Token,
					Epoch: epoch, Version: ballot, Round: &coord.Round{Keys: keys}, Caller: finished,
				})
			}

			if first, second := <-finished, <-finished; first != kinds[0] {
				c.Fatalf("%s has responded before %s", first, second)
			}
			open, err := node.Store().OpenPromises(c.Context(), coord.PromisesRequest{Epoch: epoch})
			c.Must(err)
			if open.Count > 0 {
				c.Fatalf("the release has overtaken its prepare")
			}
		}
	})
}
