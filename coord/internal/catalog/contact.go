package catalog

import (
	"context"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/singleflight"
)

// contact remembers when the records of any storage node were last brought into memory. Only the nodes can show that
// the metadata store has gone back in time, so a coordinator that was paused or cut off must not trust the store alone.
type contact struct {
	renewal singleflight.Group

	mu   sync.Mutex
	last time.Time
}

// note records a successful read that started at began.
func (c *contact) note(began time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if began.After(c.last) {
		c.last = began
	}
}

// LastContact returns when the latest read of any storage node's records began, or else when c was created.
func (c *Catalog) LastContact() time.Time {
	c.contact.mu.Lock()
	defer c.contact.mu.Unlock()
	return c.contact.last
}

// RenewContact reads the records of the storage nodes, unless LastContact is younger than maxAge. One node suffices.
// Concurrent calls share a read, which ends with the ctx of the first.
func (c *Catalog) RenewContact(ctx context.Context, maxAge time.Duration) error {
	before := c.LastContact()
	if time.Since(before) < maxAge {
		return nil
	}
	_, err, _ := c.contact.renewal.Do("", func() (any, error) { return nil, c.readFromNodes(ctx, brief) })
	if c.LastContact().After(before) {
		return nil // The error only says that the nodes were no majority.
	}
	return err
}

// fetchProbed brings the records of the nodes that have answered a probe into memory, and reports whether it got all.
func (c *Catalog) fetchProbed(ctx context.Context, probed *round, began time.Time) (complete bool) {
	f := follower{copies: c.copies, memory: &c.memory}
	complete = f.fetch(ctx, probed.replies)
	if complete && slices.ContainsFunc(probed.replies, func(r reply) bool { return r.err == nil }) {
		c.contact.note(began)
	}
	return complete
}
