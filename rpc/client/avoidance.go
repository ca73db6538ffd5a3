package client

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord/backoff"
)

// The client avoids a coordinator that fails a test read which another coordinator serves (see monitor). A call stops
// waiting for such a coordinator once the coordinator has served nothing for one of the following times.
const (
	// repeatAfter is how long a call that is safe to repeat waits for a silent coordinator before trying another.
	repeatAfter = 100 * time.Millisecond
	// riskAfter is how long a call with a risky retry waits for the first sign that an avoided coordinator works.
	// After such a sign, abandonAfter applies.
	riskAfter = 300 * time.Millisecond
	// abandonAfter is how long a call that is unsafe to repeat waits for a silent coordinator before failing with an
	// unknown outcome. Together with the time to detect the silence (slowAfter and probeGrace), the wait exceeds one
	// second. A coordinator without a quorum needs that long to report that a write had no effect.
	abandonAfter = 800 * time.Millisecond
)

// A write that stops waiting may end in doubt. So its coordinator must also have lost some comparisons against one that
// is steadily prompt. In a cluster that is slow as a whole, a coordinator can lose comparisons by chance.
const (
	defeatsToRepeat  = 1
	defeatsToRisk    = 2
	defeatsToAbandon = 3
)

// retrySafety says what becomes of a sent call that stops waiting for its coordinator.
type retrySafety uint8

const (
	// unsafeRetry means that the call could take effect twice, so it fails in doubt.
	unsafeRetry retrySafety = iota
	// riskyRetry means that the call is repeated, but ends in doubt if its version condition then fails,
	// because its own first attempt may have changed the version.
	riskyRetry
	// keyedRetry means that the call is repeated with its idempotency key, and is in doubt until a retry has a result.
	keyedRetry
	// safeRetry means that the call is repeated, and that its first attempt cannot spoil the result.
	safeRetry
)

// errAvoided cancels an RPC that has stopped waiting for a coordinator that is silent or has no quorum.
var errAvoided = errors.New("the coordinator is silent or has no quorum, and another one responds")

// avoidance records whether the client avoids one connection, because its coordinator is silent or has no quorum.
// The type also reports slow calls to the monitor, which tests the coordinators, and decides when a call stops
// waiting for an avoided connection. All methods are safe for concurrent use.
type avoidance struct {
	monitor *monitor
	quiet   atomic.Pointer[quietPeriod] // quiet is nil unless the client avoids this coordinator as faulty.
	// lateAt is when the coordinator was last late in a comparison. Only the monitor uses it.
	lateAt time.Time
}

// quietPeriod is a time in which an avoided coordinator has served nothing. Each served call begins a new period,
// so calls keep waiting for a coordinator that is only busy.
type quietPeriod struct {
	since time.Time
	first bool // first is set if the period began with the avoidance.
	// defeats counts the comparisons of the period in which another coordinator was steadily prompt.
	defeats atomic.Int32
}

func (s *avoidance) avoided() bool { return s.quiet.Load() != nil }

func (s *avoidance) setAvoided(avoided bool) {
	if avoided {
		s.quiet.CompareAndSwap(nil, &quietPeriod{since: time.Now(), first: true})
	} else {
		s.quiet.Store(nil)
	}
}

// noteDefeat records that an avoided coordinator has lost a comparison against one that is steadily prompt.
func (s *avoidance) noteDefeat() {
	if quiet := s.quiet.Load(); quiet != nil {
		quiet.defeats.Add(1)
	}
}

// observe records how a call has ended, as evidence of whether the coordinator works.
func (s *avoidance) observe(p probe, err *Error) {
	switch quiet := s.quiet.Load(); {
	case quiet != nil && (err == nil || err == errNotFound):
		s.quiet.CompareAndSwap(quiet, &quietPeriod{since: time.Now()})
	case quiet == nil && err != nil && err.isolated() && s.monitor.enabled.Load():
		s.monitor.suspect(p)
	}
}

// leaves reports whether a call should stop waiting for this coordinator, because the coordinator seems faulty.
// The client calls leaves periodically for each call in flight.
func (s *avoidance) leaves(p probe, began, now time.Time, retry retrySafety) bool {
	quiet := s.quiet.Load()
	if now.Sub(began) >= slowAfter && (quiet == nil || retry != safeRetry) {
		s.monitor.suspectSlow(p)
	}
	if quiet == nil {
		return false
	}

	waited := min(now.Sub(began), now.Sub(quiet.since))
	defeats := quiet.defeats.Load()
	switch {
	case retry == safeRetry:
		return waited >= repeatAfter
	case retry == keyedRetry:
		// The write must get away from a silent coordinator even if the others are not prompt.
		return (waited >= repeatAfter && defeats >= defeatsToRepeat) || waited >= probeTimeout
	case retry == riskyRetry && quiet.first:
		return waited >= riskAfter && defeats >= defeatsToRisk
	}
	return waited >= abandonAfter && defeats >= defeatsToAbandon
}

// guard returns a context for a unary RPC. The context ends with the cause errAvoided when the RPC should stop
// waiting for a coordinator that is silent or has no quorum. The caller must call the returned function after the RPC.
// The RPC does not count as slow during the time wait.
func (s *avoidance) guard(
	ctx context.Context, p probe, retry retrySafety, wait time.Duration,
) (context.Context, func()) {
	if !s.monitor.enabled.Load() {
		return ctx, func() {}
	}
	ctx, cancel := context.WithCancelCause(ctx)
	began := time.Now().Add(wait)
	go func() {
		for backoff.Sleep(ctx, max(time.Until(began), expiryInterval)) {
			if s.leaves(p, began, time.Now(), retry) {
				cancel(errAvoided)
			}
		}
	}()
	return ctx, func() { cancel(nil) }
}
