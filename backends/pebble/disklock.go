package pebble

import (
	"context"
	"math"

	"golang.org/x/sync/semaphore"
)

// diskLock is a readers-writer lock that may be held while waiting for the disk. Waiters are served in order.
//
// They wait on a channel. A wait for a sync.RWMutex would stop the clock of testing/synctest, so that no test in
// virtual time could let the disk hang.
type diskLock struct {
	shares *semaphore.Weighted // A reader takes one share, and a writer takes all.
}

const allShares = math.MaxInt32

func newDiskLock() diskLock { return diskLock{shares: semaphore.NewWeighted(allShares)} }

func (l diskLock) Lock()    { l.acquire(allShares) }
func (l diskLock) Unlock()  { l.shares.Release(allShares) }
func (l diskLock) RLock()   { l.acquire(1) }
func (l diskLock) RUnlock() { l.shares.Release(1) }

func (l diskLock) acquire(shares int64) {
	_ = l.shares.Acquire(context.Background(), shares) // Acquire fails only when its context ends.
}
