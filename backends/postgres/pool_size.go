package postgres

import (
	"context"
	"time"

	"github.com/pairdb/coordinator/coord/backoff"
)

const (
	// growAfter is how long a call waits for a busy connection before the pool may open another. It is also the
	// least time between two such steps, so that a short stall adds only a few connections.
	growAfter = 100 * time.Millisecond
	// shrinkInterval is how often a pool that has not grown for that long gives up half of its unused connections.
	shrinkInterval = 2 * time.Second
)

// poolSize is a semaphore that limits the concurrent calls, and so the connections. It grows only while calls wait.
// The pool by itself opens a connection whenever two calls overlap, which periodic queries do all the time.
// A poolSize is safe for concurrent use.
type poolSize struct {
	least int
	free  chan struct{} // free has the unused permits. Its capacity is the largest size.

	first chan struct{} // first is a lock (capacity 1) for the following fields. The first call in line holds it.
	size  int
	grown time.Time
}

func newPoolSize(least, most int) *poolSize {
	p := &poolSize{least: least, size: least, free: make(chan struct{}, most), first: make(chan struct{}, 1)}
	for range least {
		p.release()
	}
	return p
}

// acquire waits until a call may use the pool. The call must end with release.
func (p *poolSize) acquire(ctx context.Context) (release func(), err error) {
	arrived := time.Now()
	select {
	case p.first <- struct{}{}:
		defer func() { <-p.first }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if len(p.free) > 0 {
		<-p.free
		return p.release, nil
	}
	if p.size == cap(p.free) {
		return func() {}, nil // The call waits in the full pool, whose statistics count that.
	}

	select {
	case <-p.free:
	case <-time.After(growAfter - min(time.Since(arrived), time.Since(p.grown))):
		p.size++
		p.grown = time.Now()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	return p.release, nil
}

func (p *poolSize) release() { p.free <- struct{}{} }

// shrink removes half of the unused permits, unless the size has just grown. It returns the new size.
func (p *poolSize) shrink() int {
	p.first <- struct{}{}
	defer func() { <-p.first }()
	if time.Since(p.grown) >= shrinkInterval {
		for range min(len(p.free)/2, p.size-p.least) {
			<-p.free
			p.size--
		}
	}
	return p.size
}

// closeUnused closes the connections that the calls no longer need, until the database closes.
func (d *database) closeUnused() {
	for backoff.Sleep(d.life, shrinkInterval) {
		size := d.size.shrink()
		surplus := int(d.pool.Stat().TotalConns()) - size
		if surplus <= 0 {
			continue
		}
		idle := d.pool.AcquireAllIdle(d.life)
		surplus = min(surplus, len(idle))
		for _, conn := range idle[surplus:] {
			conn.Release()
		}
		for _, conn := range idle[:surplus] {
			hangUp(conn.Hijack())
		}
	}
}
