package client

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/pairdb/coordinator/coord/backoff"
)

const (
	// The pause after a conflict grows up to pauseFactor times the failed run, and to the time left divided by
	// pauseFactor. It may always grow to minPauseLimit.
	pauseFactor   = 16
	minPauseLimit = 100 * time.Millisecond
	// maxTurn is how long a call may keep others waiting, because the call's function or coordinator may be stuck.
	maxTurn = time.Second
	// commitSlack is the time before a long deadline in which no commit begins, as the outcome might stay unknown.
	commitSlack = 250 * time.Millisecond
)

// queues makes the calls of Update and Transact take turns on the keys that have had a conflict. Of all calls that have
// read one version, only one can commit, so the cost of a commit would otherwise grow with the number of calls.
// Only progress depends on the turns. A key's queue exists until no call holds or awaits the turn.
type queues struct {
	mu    sync.Mutex
	byKey map[probe]*queue
}

type queue struct {
	turn  chan struct{} // turn is full while a call has the turn.
	users int           // queues.mu guards users and took.
	took  time.Duration // took is the duration of the slowest recent commit.
}

// contender is one call of Update or Transact.
type contender struct {
	*queues
	tenant string
	due    time.Time
	slack  time.Duration // slack is the least time that the call keeps for a commit.
	// took is the duration of the slowest recent commit on the call's keys, or 0. Writers hold queues.mu.
	took   time.Duration
	rounds int      // rounds counts the commits that the call has sent.
	held   []string // held has the keys whose turns the call has got.
	leave  func()   // leave passes on the turns, and may be called again.

	conflicts int       // conflicts counts how often the call has had to wait for others.
	runBegan  time.Time // runBegan is the end of the last wait. A pause that counted as a run would feed itself.

	// busyKey or busyPrefix says where the latest conflict was. Both are empty if that is unknown.
	busyKey, busyPrefix string
}

// contend begins a call whose context has a deadline. The caller must call leave.
func (qs *queues) contend(ctx context.Context, tenant string) *contender {
	due, _ := ctx.Deadline()
	return &contender{
		queues: qs, tenant: tenant, due: due, slack: min(time.Until(due)/8, commitSlack), leave: func() {},
		runBegan: time.Now(),
	}
}

// mustQueue reports whether the call has had no turn, and other calls take turns on one of the keys.
func (c *contender) mustQueue(keys []string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.held == nil && slices.ContainsFunc(keys, func(key string) bool {
		return c.byKey[probe{c.tenant, key}] != nil
	})
}

// await waits for the turns on the keys, or pauses if the call has had these turns: the conflict was then with another
// client. The result reports whether there is still time to read and commit.
func (c *contender) await(ctx context.Context, keys []string) bool {
	defer func() { c.runBegan = time.Now() }()
	c.conflicts++
	if !slices.ContainsFunc(keys, func(key string) bool { return !slices.Contains(c.held, key) }) {
		pause := conflictPause(c.conflicts, time.Since(c.runBegan), time.Until(c.due))
		return backoff.Sleep(ctx, backoff.Jitter(pause)) && c.hasTime(3)
	}

	c.leave()
	c.held = slices.Compact(slices.Sorted(slices.Values(keys))) // A common order prevents deadlocks.
	var releases []func()
	release := sync.OnceFunc(func() {
		for _, release := range releases {
			release()
		}
	})
	for _, key := range c.held {
		releases = append(releases, c.acquire(ctx, probe{c.tenant, key}))
	}
	timer := time.AfterFunc(maxTurn, release)
	c.leave = func() { timer.Stop(); release() }
	return c.hasTime(3) && ctx.Err() == nil
}

// conflictPause returns the pause before jitter, from the duration of the failed run and the time left.
// A pause much shorter than the runs of all rivals together would only add runs that fail.
// The pause shrinks towards the deadline, so that the call that has waited longest tries most often.
func conflictPause(conflicts int, run, left time.Duration) time.Duration {
	limit := max(minPauseLimit, min(pauseFactor*run, left/pauseFactor))
	return backoff.Ceiling(conflicts, max(run, time.Millisecond), limit)
}

// acquire waits for the turn on one key, or for the end of ctx.
func (c *contender) acquire(ctx context.Context, key probe) (release func()) {
	c.mu.Lock()
	q := c.byKey[key]
	if q == nil {
		q = &queue{turn: make(chan struct{}, 1), took: c.took}
		c.byKey[key] = q
	}
	q.users++
	c.mu.Unlock()
	acquired := false
	select {
	case q.turn <- struct{}{}:
		acquired = true
	case <-ctx.Done():
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.took = q.took
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		if acquired {
			q.took = c.took
			<-q.turn
		}
		q.users--
		if q.users == 0 {
			delete(c.byKey, key)
		}
	}
}

// hasTime reports whether the deadline leaves time for a number of commits.
func (c *contender) hasTime(commits time.Duration) bool {
	return time.Until(c.due) > commits*max(c.took, c.slack/2)
}

// commit calls send, unless the response might come after the deadline.
func (c *contender) commit(ctx context.Context, send func() error) error {
	if !c.hasTime(2) {
		return c.giveUp(ctx)
	}
	began := time.Now()
	err := send()
	c.mu.Lock()
	defer c.mu.Unlock()
	// A rejection is quicker than a commit.
	c.rounds = c.rounds + 1
	c.took = max(min(time.Since(began), maxTurn), c.took*7/8)
	return err
}

// giveUp returns the error of a call that has run out of time without an effect.
func (c *contender) giveUp(ctx context.Context) *Error {
	e := timedOut(true, false, cmp.Or(ctx.Err(), context.DeadlineExceeded))
	e.Attempts = c.rounds
	if c.rounds > 0 || c.held != nil {
		e.Code = codes.Aborted
		e.Reason = "CONTENTION"
		e.Key, e.Message = c.blame()
		e.kind = ErrConditionNotMet
	} else if ctx.Err() == nil {
		e.Message = "too little time was left for the commit"
	}
	return e
}

// blame returns the busy key, if it is known, and the message of a call that gives up.
func (c *contender) blame() (key, message string) {
	key = c.busyKey
	// A call that has only waited behind others has no failed comparison.
	if key == "" && c.busyPrefix == "" && c.rounds == 0 && len(c.held) == 1 {
		key = c.held[0]
	}

	switch {
	case key != "":
		return key, fmt.Sprintf("others kept changing the key %q", key)
	case c.busyPrefix != "":
		return "", fmt.Sprintf("others kept changing the keys with the prefix %q", c.busyPrefix)
	}
	return "", "others kept changing the keys"
}
