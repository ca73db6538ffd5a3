package catalog

import (
	"context"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/singleflight"

	"github.com/pairdb/coordinator/coord/panics"
)

// contact remembers when the records of any storage node were last brought into memory. Only the nodes can show that
// the metadata store has gone back in time, so a coordinator that was paused or cut off must not trust the store alone.
type contact struct {
	renewal singleflight.Group

	mu      sync.Mutex
	last    time.Time
	renewed chan struct{} // renewed is closed and replaced when last changes.
}

// note records a successful read that started at began.
func (c *contact) note(began time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if began.After(c.last) {
		c.last = began
		close(c.renewed)
		c.renewed = make(chan struct{})
	}
}

// LastContact returns when the latest read of any storage node's records began, or else when c was created.
// The channel is closed after the next such read.
func (c *Catalog) LastContact() (began time.Time, renewed <-chan struct{}) {
	c.contact.mu.Lock()
	defer c.contact.mu.Unlock()
	return c.contact.last, c.contact.renewed
}

// RenewalInterval is the age from which a read of RenewContact is not joined, because its calls may be lost.
const RenewalInterval = 200 * time.Millisecond

// RenewContact starts a read of the storage nodes' records, or joins a recent one that is still in progress.
// The result has an error if no node responds within the timeout.
func (c *Catalog) RenewContact(ctx context.Context, timeout time.Duration) <-chan singleflight.Result {
	interval := time.Now().Truncate(RenewalInterval).String()
	return c.contact.renewal.DoChan(interval, func() (_ any, err error) {
		defer panics.Handle(func(fault error) { err = fault })
		began := time.Now()
		probed, err := c.copies.exchange(ctx, probe, c.memory.recall(probe), timeouts{timeout, brief.stragglers})
		if err != nil {
			return nil, err
		}
		if !probed.anyResponded() {
			return nil, probed.shortfall(probed.count(&probed.stored.topology, false, succeeded))
		}
		c.fetchProbed(ctx, probed, began) // LastContact shows whether it has succeeded.
		return nil, nil
	})
}

// fetchProbed brings the records of the nodes that have answered a probe into memory, and reports whether it got all.
func (c *Catalog) fetchProbed(ctx context.Context, probed *round, began time.Time) (complete bool) {
	f := follower{copies: c.copies, memory: &c.memory}
	complete = f.fetch(ctx, probed.replies)
	if complete && probed.anyResponded() {
		c.contact.note(began)
	}
	return complete
}

func (r *round) anyResponded() bool {
	return slices.ContainsFunc(r.replies, func(r reply) bool { return r.err == nil })
}
