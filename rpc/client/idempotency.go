package client

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"strings"
	"sync"
	"time"

	"github.com/pairdb/coordinator/ring"
	"github.com/pairdb/coordinator/rpc/coordinatorpb"
)

const (
	// maxStampedTimeout keeps all attempts of a stamped call well within coord.StampLife.
	maxStampedTimeout = 20 * time.Second
	// A reading of the cluster's time lasts for readingLife, while the wall clock and the monotonic clock agree within
	// maxDrift. They disagree after the machine has slept.
	readingLife = time.Hour
	maxDrift    = time.Second
	// maxReadingDelay limits the attempt that brings a reading, because the response may have waited for that long.
	maxReadingDelay = 2 * time.Second
	// latePause is how long calls get no stamp after a coordinator has rejected one.
	latePause = 10 * time.Minute
	// refreshInterval is how often a client asks for the time if the responses to its writes cannot carry it.
	refreshInterval = 10 * time.Second
	// maxReceiptTag limits the hash tag in an automatic idempotency key.
	maxReceiptTag = 200
)

type withoutIdempotency struct{}

// WithoutIdempotency returns a context whose calls ignore Options.IdempotentWrites. A request's own IdempotencyKey
// still applies.
func WithoutIdempotency(ctx context.Context) context.Context {
	return context.WithValue(ctx, withoutIdempotency{}, true)
}

// addsKey reports whether a write gets an automatic idempotency key.
func (o *Options) addsKey(ctx context.Context, write *call) bool {
	if write.idempotencyKey != "" || ctx.Value(withoutIdempotency{}) != nil {
		return false
	}
	if o.IdempotentWrites == nil {
		return write.level != One
	}
	return valueOf[bool](o.IdempotentWrites)
}

func newIdempotencyKey() string {
	var id [16]byte
	rand.Read(id[:])
	return hex.EncodeToString(id[:])
}

// receiptTag returns the first hash tag of the names that fits into an idempotency key, with its braces, or "".
// A receipt without a stamp is placed by that key alone. With the tag, it needs no nodes beyond those of the name.
func receiptTag(names ...string) string {
	unprintable := func(r rune) bool { return r < ' ' || r > '~' }
	for _, name := range names {
		tag, ok := ring.HashTag(name)
		if ok && len(tag) <= maxReceiptTag && !strings.ContainsFunc(tag, unprintable) {
			return "{" + tag + "}"
		}
	}
	return ""
}

// advice is what a response says beside the result of its call.
type advice struct {
	follow string // follow is the token of a report of contention, or empty.
	timed  bool   // timed is set if the response has a field for the time.
	timeMs int64  // timeMs is the cluster's time, or 0 if the coordinator wants no stamps.

	rule    ring.PartitionRule // rule is the tenant's, if hasRule is set.
	hasRule bool
}

// clusterClock estimates the cluster's time, for the stamps that make automatic idempotency keys short-lived.
// A wrong stamp can lose a call's outcome, but never repeats a write. The zero value is ready for concurrent use.
type clusterClock struct {
	mu          sync.Mutex
	readingMs   int64     // readingMs is 0 without a reading.
	readAt      time.Time // readAt is when the reading arrived.
	readAtWall  time.Time // readAtWall is readAt without the monotonic clock.
	refreshAt   time.Time
	pausedUntil time.Time
	asking      chan struct{} // asking is closed when the latest request for the time has ended.
}

// stamp returns the stamp of a write that has just begun, or 0 if the write needs an ordinary key.
//
// A client that has no reading asks for one first. That is cheaper than a record, which would also stay for a day, and
// need the idempotency store.
func (c *Client) stamp(ctx context.Context, write *call) int64 {
	if write.level == One || write.due.Sub(write.began) > maxStampedTimeout {
		return 0
	}
	if stamp := c.clock.stamp(write.began); stamp != 0 {
		return stamp
	}
	asked := c.askTime(write)
	if asked == nil {
		return 0
	}

	// Most of the time is left to the write, in case the coordinator that is asked stays silent.
	ctx, cancel := context.WithTimeout(ctx, min(write.due.Sub(write.began)/4, maxReadingDelay))
	defer cancel()
	select {
	case <-asked:
	case <-ctx.Done():
	}
	write.began = time.Now()
	return c.clock.stamp(write.began)
}

// askTime asks for the time, unless the client has done so lately. The channel is closed when the latest such request
// has ended, and is nil if there was none.
func (c *Client) askTime(write *call) <-chan struct{} {
	k := &c.clock
	k.mu.Lock()
	defer k.mu.Unlock()
	if now := time.Now(); now.After(k.refreshAt) {
		k.refreshAt = now.Add(refreshInterval)
		k.asking = make(chan struct{})
		go c.readTime(probe{write.tenant, write.key}.neighbour(), k.asking)
	}
	return k.asking
}

// readTime reads an unused key for the time in the response, and then closes ended.
func (c *Client) readTime(unused probe, ended chan<- struct{}) {
	defer close(ended)
	ctx, cancel := context.WithTimeout(c.ctx, maxReadingDelay)
	defer cancel()
	call := c.take(coordinatorpb.PipelineOperation_KIND_READ, unused.tenant, unused.key, One)
	defer c.release(call)
	call.asksTime = true
	_ = c.do(ctx, call) // A refusal has the time too.
}

// stamp returns the cluster's time at a moment of the client's clock, or 0 if it is unknown or no stamps are wanted.
func (k *clusterClock) stamp(now time.Time) int64 {
	k.mu.Lock()
	defer k.mu.Unlock()
	elapsed := now.Sub(k.readAt)
	drift := now.Sub(k.readAtWall) - elapsed
	if k.readingMs == 0 || elapsed > readingLife || drift.Abs() > maxDrift || now.Before(k.pausedUntil) {
		return 0
	}
	return k.readingMs + elapsed.Milliseconds()
}

// observe learns from an attempt that has just ended. It reports whether the reading is due for a refresh.
func (k *clusterClock) observe(c *call, err *Error) (refresh bool) {
	now := time.Now()
	wall := now.Round(0)
	k.mu.Lock()
	defer k.mu.Unlock()
	switch {
	case err != nil && err.lateStamp:
		k.pausedUntil = now.Add(latePause)
	case !c.advice.timed:
		refresh = c.stampMs != 0 && now.After(k.refreshAt)
	case c.advice.timeMs == 0 || max(now.Sub(c.began), wall.Sub(c.began)) <= maxReadingDelay:
		k.readingMs = c.advice.timeMs
		k.readAt = now
		k.readAtWall = wall
	}
	if c.advice.timed {
		k.refreshAt = now.Add(refreshInterval)
	}
	return refresh
}
