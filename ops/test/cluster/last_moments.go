package cluster

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
)

// LastMoments looks at a value around its expiry, through random coordinators, and in every way that a client can.
// Once a request has found the value expired, no later one may find it live. In every second run, the clock of one
// coordinator is behind, by too little to be corrected.
func LastMoments() Workload {
	return func(c *Cluster) func() {
		if c.config.Seed%2 == 1 {
			pick(c.Rand, c.Coordinators).clock.behind.Store(int64(95 * time.Millisecond))
		}
		c.Client(2*time.Second, c.watchLastMoment)
		return func() {}
	}
}

// Look reports whether a request finds a key live.
type Look func(ctx context.Context, e *engine.Coordinator, key string) (live bool, _ error)

// Looks returns the ways to find out whether a key has expired.
func Looks() map[string]Look {
	return map[string]Look{
		"get": lookByGet, "listing": lookByListing, "update": lookByUpdate,
		"transaction": lookByTransaction, "range": lookByRange,
	}
}

func (c *Cluster) watchLastMoment() {
	began := time.Now()
	key := "moment/" + c.uniqueID() + "/key"
	expiry := began.Add(100 * time.Millisecond)
	value := coord.Mutation{Kind: coord.MutationSet, Value: []byte("{}"), Expires: expiry.UnixNano()}
	_, written := c.update(key, c.uniqueID(), func(string) (coord.Mutation, string) { return value, "" })
	if written.outcome != succeeded {
		return
	}

	time.Sleep(time.Until(expiry) - upTo(c.Rand, 10*time.Millisecond))
	looks := Looks()
	var expired string
	for range 4 {
		name := pick(c.Rand, slices.Sorted(maps.Keys(looks)))
		live := false
		a := c.send(false, func(ctx context.Context, e *engine.Coordinator) (err error) {
			live, err = looks[name](ctx, e, key)
			return err
		})
		switch {
		case a.outcome != succeeded:
		case !live:
			expired = name + " " + a.String()
		case expired != "" && c.clocksAreSteady(began):
			c.Errorf("%s has expired for the %s, but is live for the %s %v", key, expired, name, a)
		}
		time.Sleep(upTo(c.Rand, 20*time.Millisecond))
	}
}

// clocksAreSteady reports whether no clock has jumped since shortly before a time, and none is far off.
func (c *Cluster) clocksAreSteady(since time.Time) bool {
	since = since.Add(-2 * time.Second) // A coordinator learns of a node's jump with the next heartbeat.
	nodeIsOff := func(n *Node) bool { return !n.clock.steadySince(since, time.Second) }
	coordinatorIsOff := func(co *Coordinator) bool { return !co.clock.steadySince(since, 0) }
	return !slices.ContainsFunc(c.Nodes(), nodeIsOff) && !slices.ContainsFunc(c.Coordinators, coordinatorIsOff)
}

func lookByGet(ctx context.Context, e *engine.Coordinator, key string) (bool, error) {
	value, err := read(ctx, e, key)
	return value != "", err
}

func lookByListing(ctx context.Context, e *engine.Coordinator, key string) (bool, error) {
	page, err := e.Keys(ctx, coord.Free{}, coord.KeysRequest{Tenant: Tenant, Prefix: key, Limit: 2})
	return len(page.Keys) > 0, err
}

func lookByUpdate(ctx context.Context, e *engine.Coordinator, key string) (bool, error) {
	result, err := e.Writes.Update(ctx, coord.Free{}, coord.UpdateRequest{
		Tenant: Tenant, Key: key,
		Update: func(found coord.State, _ time.Time) (coord.Mutation, any) { return coord.Mutation{}, found.Exists },
	})
	return result.Response == true, err
}

func lookByTransaction(ctx context.Context, e *engine.Coordinator, key string) (bool, error) {
	result, err := e.Transactions.Transact(ctx, coord.Free{},
		Transaction(nil, []string{key}, func(Values) Values { return nil }))
	found, _ := result.Response.(Values)
	return found[key] != "", err
}

func lookByRange(ctx context.Context, e *engine.Coordinator, key string) (bool, error) {
	result, err := e.Transactions.Transact(ctx, coord.Free{}, OnRanges(nil, nil, Folder(key, 2)))
	found, _ := result.Response.(Values)
	return found[key] != "", err
}
