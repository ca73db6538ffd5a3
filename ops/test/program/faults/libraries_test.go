//go:build ci || soak

package faults

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/bsm/redislock"
	"github.com/go-redis/redis_rate/v10"
	driver "github.com/redis/go-redis/v9"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
)

const (
	libraryClients = 4
	lockKeys       = 3
	// lockTime is the TTL of a lock. Its holder counts it from before the request.
	lockTime = 2 * time.Second
	// rateLimit is the number of requests that a user may make in a day. A round is too short to earn another one.
	rateLimit = 10
)

// libraries checks the promises of two unchanged libraries for Redis: a lock of redislock has one
// holder at a time, and redis_rate lets no more requests pass than its limit.
type libraries struct {
	mu      sync.Mutex
	holders map[string]*holder // the last one of each key
	passed  []int              // requests by user; only the last user may not have been limited yet

	obtained, contended int // attempts to take a lock
}

// holder is a client that may rely on its lock until a time.
type holder struct {
	keys  []string
	until time.Time
}

// useLibraries takes a lock or makes a limited request through a coordinator.
func (r *round) useLibraries(ctx context.Context, s *server, rng *rand.Rand) {
	if rng.IntN(2) == 0 {
		r.lock(ctx, s.redis, rng)
	} else {
		r.request(ctx, s.redis, rng)
	}
}

// lock tries to lock one key, or sometimes two in a transaction. It holds them for a moment, and
// sometimes until they expire.
func (r *round) lock(ctx context.Context, redis *driver.Client, rng *rand.Rand) {
	var keys []string
	for _, i := range rng.Perm(lockKeys)[:1+rng.IntN(4)/3] {
		keys = append(keys, fmt.Sprint("lock-", i))
	}
	me := &holder{keys: keys}
	began := time.Now()
	lock, err := redislock.ObtainMulti(ctx, redis, keys, lockTime, nil)
	r.libraries.count(err)
	if err != nil {
		return
	}
	r.hold(me, began.Add(lockTime))
	if rng.IntN(40) == 0 {
		harness.Pause(ctx, time.Duration(rng.Float64()*1.5*float64(lockTime)))
	}
	harness.Pause(ctx, time.Duration(rng.IntN(50))*time.Millisecond)
	began = time.Now()
	switch err := lock.Refresh(ctx, lockTime, nil); {
	case err == nil:
		r.hold(me, began.Add(lockTime))
		harness.Pause(ctx, time.Duration(rng.IntN(50))*time.Millisecond)
	case errors.Is(err, redislock.ErrNotObtained) && ctx.Err() == nil && time.Now().Before(me.until):
		r.t.Errorf("the lock on %q is lost %v before its end", keys, time.Until(me.until))
	}
	r.hold(me, time.Time{})
	_ = lock.Release(context.WithoutCancel(ctx)) // after a failure, the lock expires
}

// hold records until when a client relies on its lock, and fails the test if another one does too.
func (r *round) hold(h *holder, until time.Time) {
	l := &r.libraries
	l.mu.Lock()
	defer l.mu.Unlock()
	h.until = until
	now := time.Now()
	if !now.Before(until) {
		return // a response may arrive after the lock has expired and another client has taken it
	}
	for _, key := range h.keys {
		if last := l.holders[key]; last != nil && last != h && now.Before(last.until) {
			r.t.Errorf("two clients hold %s, the earlier one for another %v", key, last.until.Sub(now))
		}
		l.holders[key] = h
	}
}

// count counts an attempt to take a lock.
func (l *libraries) count(result error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if result == nil {
		l.obtained++
	} else if errors.Is(result, redislock.ErrNotObtained) {
		l.contended++
	}
}

// request asks the limiter for the last user. Sometimes it asks for an earlier one, whose limit must
// have survived the faults since then.
func (r *round) request(ctx context.Context, redis *driver.Client, rng *rand.Rand) {
	l := &r.libraries
	l.mu.Lock()
	user := len(l.passed) - 1
	l.mu.Unlock()
	if rng.IntN(4) == 0 {
		user = rng.IntN(user + 1)
	}
	limit := redis_rate.Limit{Rate: rateLimit, Burst: rateLimit, Period: 24 * time.Hour}
	result, err := redis_rate.NewLimiter(redis).Allow(ctx, fmt.Sprint("user-", user), limit)
	if err != nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.passed[user] += result.Allowed
	if result.Allowed > 0 && l.passed[user] > rateLimit {
		r.t.Errorf("%d requests of user %d have passed at a limit of %d", l.passed[user], user, rateLimit)
	}
	if result.Allowed == 0 && user == len(l.passed)-1 {
		l.passed = append(l.passed, 0)
	}
}

// short reports whether the libraries have done too little to be evidence.
func (l *libraries) short() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.obtained == 0 || l.contended == 0 || len(l.passed) == 1
}

func (r *round) judgeLibraries() {
	l := &r.libraries
	passed := 0
	for _, n := range l.passed {
		passed += n
	}
	r.t.Logf("redislock: %d locks obtained, %d found taken; redis_rate: %d requests passed, "+
		"%d users reached the limit of %d",
		l.obtained, l.contended, passed, len(l.passed)-1, rateLimit)
	if l.short() {
		r.t.Error("no lock was contended, or no user has reached the limit")
	}
}
