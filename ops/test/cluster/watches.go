package cluster

import (
	"context"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
)

// mirror is the copy of a tenant's keys that a watch maintains.
type mirror struct {
	mu     sync.Mutex
	values map[string]string
	resync map[string]string // replaces values when the resync ends; nil outside of one
	token  []byte
}

// apply reports whether the update begins a resync.
func (m *mirror) apply(u coord.WatchUpdate) (begins bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	case u.Resync && m.resync == nil:
		m.resync = map[string]string{}
		begins = true
	case !u.Resync && m.resync != nil:
		m.values = m.resync
		m.resync = nil
	}
	into := m.values
	if u.Resync {
		into = m.resync
	}
	for _, k := range u.Keys {
		into[k.Key] = string(k.Version.Value)
		if !k.Version.HasValue() {
			delete(into, k.Key)
		}
	}
	m.token = u.Token
	return begins
}

// reconnect returns the token to continue with. An unfinished resync starts again.
func (m *mirror) reconnect() []byte {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.resync = nil
	return m.token
}

func (m *mirror) snapshot() map[string]string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return maps.Clone(m.values)
}

// Watch mirrors Tenant with a watch that often moves to another coordinator.
// The mirror reads no clock, and must end at the tenant's final state. A client writes values that expire soon, and
// renews some at the last moment. The watch must never send the expiry of a renewed value, unless a clock was ahead.
// After Tags, the watch usually covers only the registers of one tag.
func Watch() Workload {
	return func(c *Cluster) func() {
		m := &mirror{values: map[string]string{}}
		prefix := c.tagPrefix(registerPrefix)
		var expired sync.Map
		c.Client(time.Second, func() { c.writeBeacon(prefix + "beacon/" + c.uniqueID()) })
		c.observe(c.watchQuietPrefix)
		c.observe(func(ctx context.Context) {
			for sleep(ctx, upTo(c.Rand, 200*time.Millisecond)) {
				connection, cancel := context.WithTimeout(ctx, upTo(c.Rand, 8*time.Second))
				co := pick(c.Rand, c.Coordinators)
				err := co.Call(connection, func(ctx context.Context, e *engine.Coordinator) error {
					req := coord.WatchRequest{Tenant: Tenant, Prefix: prefix, Token: m.reconnect()}
					return e.Watches.Watch(ctx, coord.Free{}, req,
						func(u coord.WatchUpdate) error {
							for _, k := range u.Keys {
								if k.Version.Stripped && !c.wasAhead.Load() {
									expired.Store(k.Key, true)
									if time.Now().UnixNano() < k.Version.Expires {
										c.Errorf("the watch via %s sends the expiry of %s too early", co.ID, k.Key)
									}
								}
							}
							if m.apply(u) {
								c.Logf("the watch via %s begins a resync", co.ID)
							}
							return nil
						})
				})
				cancel()
				c.Logf("the watch via %s ends: %v", co.ID, err)
			}
		})
		return func() {
			time.Sleep(beaconTTL)
			c.Eventually("the watch reaches the final state", func() error {
				keys, err := list(c.ctx, c.Engine(), Tenant, prefix)
				c.Must(err)
				final := map[string]string{}
				for _, key := range keys {
					final[key] = c.Get(key)
					if _, sent := expired.Load(key); sent && final[key] == "renewed" {
						c.Fatalf("the watch has sent the expiry of %s, which was renewed in time", key)
					}
				}
				if got := m.snapshot(); !maps.Equal(got, final) {
					return fmt.Errorf("it has %v, want %v", got, final)
				}
				return nil
			})
		}
	}
}

// watchQuietPrefix watches keys that nobody writes, so that the mirror's watch often has to widen the nodes' filter.
func (c *Cluster) watchQuietPrefix(ctx context.Context) {
	req := coord.WatchRequest{Tenant: Tenant, Prefix: "{quiet}", FromNow: true}
	for sleep(ctx, time.Second) {
		co := pick(c.Rand, c.Coordinators)
		err := co.Call(ctx, func(ctx context.Context, e *engine.Coordinator) error {
			return e.Watches.Watch(ctx, coord.Free{}, req, func(coord.WatchUpdate) error { return nil })
		})
		c.Logf("the quiet watch via %s ends: %v", co.ID, err)
	}
}

const beaconTTL = 500 * time.Millisecond

// writeBeacon creates a value that expires, and in half of the calls removes the expiry just in time.
func (c *Cluster) writeBeacon(key string) {
	expires := time.Now().Add(beaconTTL)
	set := func(value string, expires int64, when func(coord.State) bool) {
		c.send(false, func(ctx context.Context, e *engine.Coordinator) error {
			_, err := e.Writes.Update(ctx, coord.Free{}, coord.UpdateRequest{
				Tenant: Tenant, Key: key, Update: func(found coord.State, _ time.Time) (coord.Mutation, any) {
					if !when(found) {
						return coord.Mutation{}, nil
					}
					return coord.Mutation{Kind: coord.MutationSet, Value: []byte(value), Expires: expires}, nil
				},
			})
			return err
		})
	}
	set("new", expires.UnixNano(), func(found coord.State) bool { return found.Change == coord.ChangeID{} })
	if c.Rand.IntN(2) == 0 {
		time.Sleep(time.Until(expires) - upTo(c.Rand, 50*time.Millisecond))
		if c.Rand.IntN(2) == 0 {
			c.renewInTransaction(key, expires)
			return
		}
		set("renewed", 0, func(found coord.State) bool { return found.Exists && time.Now().Before(expires) })
	}
}

// renewInTransaction removes the expiry of a beacon, unless that time has come.
func (c *Cluster) renewInTransaction(key string, expires time.Time) {
	req := Transaction([]string{key + "/absent"}, []string{key}, func(found Values) Values {
		if found[key] == "" || !time.Now().Before(expires) {
			return nil
		}
		return Values{key: "renewed"}
	})
	c.send(false, func(ctx context.Context, e *engine.Coordinator) error {
		_, err := e.Transactions.Transact(ctx, coord.Free{}, req)
		return err
	})
}
