package client

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord/backoff"
)

// A call leaves an avoided coordinator when that has served nothing for one of these times.
const (
	// repeatAfter applies to calls that can be repeated elsewhere.
	repeatAfter = 100 * time.Millisecond
	// abandonAfter applies to the others, which fail in doubt. With slowAfter and probeGrace it
	// exceeds the second after which a coordinator without a quorum reports not_applied.
	abandonAfter = 800 * time.Millisecond
)

// errAvoided is the cause of the end of an RPC that has left its coordinator.
var errAvoided = errors.New("the coordinator is silent or has no quorum, and another one responds")

// standing connects the calls of one conn with the monitor: it reports those that are slow, and
// decides when they leave a conn that is avoided. It is safe for concurrent use.
type standing struct {
	monitor *monitor
	// quietSince is nil unless the conn is avoided. It is when that began, or when the conn
	// last served a call after that: a coordinator that is only busy keeps its calls.
	quietSince atomic.Pointer[time.Time]
}

func (s *standing) avoided() bool { return s.quietSince.Load() != nil }

func (s *standing) setAvoided(avoided bool) {
	if avoided {
		s.quietSince.CompareAndSwap(nil, new(time.Now()))
	} else {
		s.quietSince.Store(nil)
	}
}

// observe records how a call has ended.
func (s *standing) observe(p probe, err *Error) {
	switch quiet := s.quietSince.Load(); {
	case quiet != nil && (err == nil || err == errNotFound):
		s.quietSince.CompareAndSwap(quiet, new(time.Now()))
	case quiet == nil && err != nil && err.isolated() && s.monitor.enabled.Load():
		s.monitor.suspect(p)
	}
}

// leaves is called periodically for each call in flight. It reports whether the call should stop
// waiting for this conn.
func (s *standing) leaves(p probe, began, now time.Time, repeatable bool) bool {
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

// guard returns a context for a unary RPC. It ends with the cause errAvoided when the RPC should
// leave the conn. The caller must call the function after the RPC.
func (s *standing) guard(ctx context.Context, p probe, repeatable bool) (context.Context, func()) {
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
