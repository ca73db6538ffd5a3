package client

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord/backoff"
)

// A call stops waiting for an avoided coordinator that has served nothing for repeatAfter or abandonAfter.
const (
	// repeatAfter applies to calls that can be repeated elsewhere.
	repeatAfter = 100 * time.Millisecond
	// abandonAfter applies to unrepeatable calls, which then fail in doubt. The sum of abandonAfter, slowAfter and
	// probeGrace exceeds the second after which a coordinator without a quorum reports not_applied.
	abandonAfter = 800 * time.Millisecond
)

// errAvoided is the cancellation cause of an RPC that has stopped waiting for an avoided coordinator.
var errAvoided = errors.New("the coordinator is silent or has no quorum, and another one responds")

// avoidance records whether the monitor avoids one conn. The type also reports slow calls to the monitor,
// and decides when a call stops waiting for an avoided conn. All methods are safe for concurrent use.
type avoidance struct {
	monitor *monitor
	// quietSince is nil unless the conn is avoided. The time is when the avoidance began, or when the conn
	// last served a call. So calls keep waiting for a coordinator that is only busy.
	quietSince atomic.Pointer[time.Time]
}

func (s *avoidance) avoided() bool { return s.quietSince.Load() != nil }

func (s *avoidance) setAvoided(avoided bool) {
	if avoided {
		s.quietSince.CompareAndSwap(nil, new(time.Now()))
	} else {
		s.quietSince.Store(nil)
	}
}

// observe records how a call has ended.
func (s *avoidance) observe(p probe, err *Error) {
	switch quiet := s.quietSince.Load(); {
	case quiet != nil && (err == nil || err == errNotFound):
		s.quietSince.CompareAndSwap(quiet, new(time.Now()))
	case quiet == nil && err != nil && err.isolated() && s.monitor.enabled.Load():
		s.monitor.suspect(p)
	}
}

// leaves reports whether a call should stop waiting for this conn. Each call in flight is checked periodically.
func (s *avoidance) leaves(p probe, began, now time.Time, repeatable bool) bool {
	quiet := s.quietSince.Load()
	if quiet == nil {
		if now.Sub(began) >= slowAfter {
			s.monitor.suspect(p)
		}
		return false
	}
	waited := min(now.Sub(began), now.Sub(*quiet))
	return waited >= abandonAfter || repeatable && waited >= repeatAfter
}

// guard returns a context for a unary RPC. The context ends with the cause errAvoided when the RPC should
// stop waiting for the conn. The caller must call the returned function after the RPC.
func (s *avoidance) guard(ctx context.Context, p probe, repeatable bool) (context.Context, func()) {
	if !s.monitor.enabled.Load() {
		return ctx, func() {}
	}
	ctx, cancel := context.WithCancelCause(ctx)
	began := time.Now()
	go func() {
		for backoff.Sleep(ctx, expiryInterval) {
			if s.leaves(p, began, time.Now(), repeatable) {
				cancel(errAvoided)
			}
		}
	}()
	return ctx, func() { cancel(nil) }
}
