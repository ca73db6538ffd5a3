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
		m.resync, begins = map[string]string{}, true
	case !u.Resync && m.resync != nil:
		m.values, m.resync = m.resync, nil
	}
	into := m.values
	if u.Resync {
		into = m.resync
	}
	for _, k := range u.Keys {
		if into[k.Key] = string(k.Version.Value); !k.Version.HasValue() {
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
// The mirror must end at the tenant's final state. No value may expire during the run.
func Watch() Workload {
	return func(c *Cluster) func() {
		m := &mirror{values: map[string]string{}}
		c.observe(func(ctx context.Context) {
			for sleep(ctx, upTo(c.Rand, 200*time.Millisecond)) {
				connection, cancel := context.WithTimeout(ctx, upTo(c.Rand, 8*time.Second))
				co := pick(c.Rand, c.Coordinators)
				err := co.Call(connection, func(ctx context.Context, e *engine.Coordinator) error {
					return e.Watches.Watch(ctx, coord.WatchRequest{Tenant: Tenant, Token: m.reconnect()}, func(u coord.WatchUpdate) error {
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
			c.Eventually("the watch reaches the final state", func() error {
				keys, err := list(c.ctx, c.Engine(), Tenant, "")
				c.Must(err)
				final := map[string]string{}
				for _, key := range keys {
					final[key] = c.Get(key)
				}
				if got := m.snapshot(); !maps.Equal(got, final) {
					return fmt.Errorf("it has %v, want %v", got, final)
				}
				return nil
			})
		}
	}
}
