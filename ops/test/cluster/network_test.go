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

// finishedCalls receives calls in the order of their responses.
type finishedCalls chan *coord.Call

func (f finishedCalls) Done(call *coord.Call) { f <- call }

func TestHarness_MessagesOfRoundsKeepTheirOrderWithinAnInstant(t *testing.T) {
	Run(t, Config{Latency: time.Millisecond}, func(c *Cluster) {
		node := c.Node("n1")
		l := newLink(newProcess(), newRoute(c, "here", node.ID), node, coord.StorageNode{})
		defer l.Close()
		epoch := c.Topology().Epoch
		token := c.Token("k")
		round := &coord.Round{Keys: []coord.RoundKey{{Token: token, Key: "k"}}}
		finished := make(finishedCalls, 2)
		send := func(kind coord.CallKind) {
			var ballot coord.Version
			ballot.Timestamp = time.Now().UnixNano()
			ballot.Writer = coord.Writer{ID: "here", Incarnation: 1}
			l.Do(&coord.Call{
				Kind: kind, Intent: coord.IntentWrite, Keyspace: Tenant, Key: "k", Token: token,
				Epoch: epoch, Version: ballot, Round: round, Caller: finished,
			})
		}

		for range 100 {
			// A message that was lost must not disturb later ones.
			c.SetLoss(100)
			send(coord.CallReleaseKeys)
			<-finished
			c.SetLoss(0)

			kinds := []coord.CallKind{coord.CallPrepareKeys, coord.CallReleaseKeys}
			for _, kind := range kinds {
				send(kind)
			}
			for _, want := range kinds {
				if call := <-finished; call.Kind != want || call.Err != nil {
					c.Fatalf("got the response to %s, error %v, want that to %s", call.Kind, call.Err, want)
				}
			}
			open, err := coord.Ask(c.Context(), node.Store(), coord.Header{Epoch: epoch}, coord.PromisesRequest{})
			c.Must(err)
			if open.Count > 0 {
				c.Fatalf("the release has overtaken its prepare")
			}
		}
	})
}
