package cluster

import (
	"context"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
)

const registerPrefix = "register/"

// Registers reads, writes, deletes and compares-and-swaps keys. Half of the
// changes have an idempotency key and are retried through other coordinators.
// The history of each key must be linearizable.
func Registers(clients, keys int) Workload {
	return func(c *Cluster) func() {
		names := numbered(registerPrefix, keys)
		for range clients {
			known := map[string]string{}
			c.Client(150*time.Millisecond, func() {
				key := pick(c.Rand, names)
				var o operation
				switch n := c.Rand.IntN(10); {
				case n < 4:
					o = c.readRegister(key)
				case n < 7:
					o = c.writeRegister(key, c.uniqueID())
				case n < 8:
					o = c.writeRegister(key, "")
				default:
					o = c.swapRegister(key, known[key])
				}
				c.clients.history.add(key, o)
				if known[key] = o.found; o.kind == opWrite {
					known[key] = o.written
				}
			})
		}
		return func() {
			for _, key := range names {
				o := c.readRegister(key)
				if o.outcome != succeeded {
					c.Errorf("the final read of key %s failed: %v", key, o)
				}
				c.clients.history.add(key, o)
			}
		}
	}
}

func (c *Cluster) readRegister(key string) operation {
	o := operation{kind: opRead}
	o.attempt = c.send(false, func(ctx context.Context, e *engine.Coordinator) (err error) {
		o.found, err = read(ctx, e, key)
		return err
	})
	return o
}

func (c *Cluster) writeRegister(key, value string) operation {
	req := coord.WriteRequest{Tenant: Tenant, Key: key, Value: []byte(value), Delete: value == "", IdempotencyKey: c.idempotencyKey(c.uniqueID())}
	a := c.send(req.IdempotencyKey != "", func(ctx context.Context, e *engine.Coordinator) error {
		_, err := e.Write(ctx, req)
		return err
	})
	return operation{attempt: a, kind: opWrite, written: value}
}

func (c *Cluster) swapRegister(key, expected string) operation {
	value := c.uniqueID()
	found, a := c.update(key, value, func(found string) (coord.Mutation, string) {
		if found != expected {
			return coord.Mutation{}, found
		}
		return coord.Mutation{Kind: coord.MutationSet, Value: []byte(value)}, found
	})
	return operation{attempt: a, kind: opSwap, expected: expected, written: value, found: found}
}

// Expiries writes values with a TTL and reads them. Some outlast the run, and others have
// expired long ago, so that they are stripped during it. Both are further from the present
// than any skew of a clock, so the history of each key must be linearizable.
func Expiries(keys int) Workload {
	const far = 24 * time.Hour
	return func(c *Cluster) func() {
		names := numbered("expiring/", keys)
		c.Client(600*time.Millisecond, func() {
			key, id := pick(c.Rand, names), c.uniqueID()
			var o operation
			switch c.Rand.IntN(4) {
			case 0:
				o = operation{kind: opWrite, written: id, attempt: c.send(false, func(ctx context.Context, e *engine.Coordinator) error {
					_, err := e.Write(ctx, coord.WriteRequest{Tenant: Tenant, Key: key, Value: []byte(id), TTL: far})
					return err
				})}
			case 1:
				expired := coord.Mutation{Kind: coord.MutationSet, Value: []byte(id), Expires: time.Now().Add(-far).UnixNano()}
				_, a := c.update(key, id, func(string) (coord.Mutation, string) { return expired, "" })
				o = operation{kind: opWrite, attempt: a}
			default:
				o = c.readRegister(key)
			}
			c.clients.history.add(key, o)
		})
		return func() {
			for _, key := range names {
				c.clients.history.add(key, c.readRegister(key))
			}
		}
	}
}
