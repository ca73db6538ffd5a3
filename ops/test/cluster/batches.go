package cluster

import (
	"context"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
)

// Batches writes and deletes keys in batches, which can name a key twice, while others read and swap those keys.
// Where writes can have stamps, a sixth of the batches are sent again. The history of each key must be linearizable.
func Batches(keys int) Workload {
	return func(c *Cluster) func() {
		names := numbered("batched/", keys)
		c.Client(700*time.Millisecond, func() { c.writeBatch(names) })
		c.Client(100*time.Millisecond, func() {
			key := pick(c.Rand, names)
			found := c.readRegister(key)
			c.clients.history.add(key, found)
			if c.Rand.IntN(3) == 0 {
				c.clients.history.add(key, c.swapRegister(key, found.found))
			}
		})
		return func() {
			for _, key := range names {
				c.clients.history.add(key, c.readRegister(key))
			}
		}
	}
}

func (c *Cluster) writeBatch(names []string) {
	stamp := c.stamp(c.idempotencyKey("any"))
	requests := make([]coord.WriteRequest, 2*coord.MinGatheredWrites)
	for i := range requests {
		value := pick(c.Rand, []string{"", c.uniqueID(), c.uniqueID(), c.uniqueID()})
		requests[i] = coord.WriteRequest{
			Tenant: Tenant, Key: pick(c.Rand, names), Value: []byte(value), Delete: value == "", Stamp: stamp,
		}
		if stamp != 0 {
			requests[i].IdempotencyKey = c.uniqueID()
		}
	}

	// One attempt for all is one attempt for each. The outcomes of the attempts are combined for each write.
	called := c.Now()
	outcomes := make([]outcome, len(requests))
	for i := range outcomes {
		outcomes[i] = notApplied
	}
	for again := true; again; again = stamp != 0 && c.Rand.IntN(3) == 0 {
		results := make(chan []error, 1)
		sent := c.send(false, func(_ context.Context, e *engine.Coordinator) error {
			results <- WriteTogether(e, requests)
			return nil
		})
		var errs []error
		if sent.outcome == succeeded {
			errs = <-results
		}
		for i, earlier := range outcomes {
			now := sent.outcome
			if errs != nil {
				now = c.outcomeOf(errs[i])
			}
			if earlier == notApplied || now == succeeded {
				outcomes[i] = now
			}
		}
	}

	for i, req := range requests {
		a := attempt{called: called, returned: c.Now(), outcome: outcomes[i], path: " in a batch"}
		c.clients.history.add(req.Key, operation{attempt: a, kind: opWrite, written: string(req.Value)})
	}
}

// WriteTogether starts writes as the ports start those of a batch, and returns the error of each.
func WriteTogether(e *engine.Coordinator, requests []coord.WriteRequest) []error {
	waiters := make([]writeWaiter, len(requests))
	for i, req := range requests {
		req.More = i < len(requests)-1
		waiters[i].done = make(chan error, 1)
		e.Writes.StartWrite(context.Background(), coord.Free{}, req, &waiters[i])
	}
	errs := make([]error, len(requests))
	for i := range waiters {
		errs[i] = <-waiters[i].done
	}
	return errs
}
