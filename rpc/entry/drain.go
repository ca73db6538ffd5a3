package entry

import (
	"context"
	"fmt"
	"sync/atomic"

	"github.com/pairdb/coordinator/coord"
)

// traffic counts the requests and streams in flight, so that a process can stop without cutting
// requests off.
type traffic struct {
	requests atomic.Int64
	streams  atomic.Int64 // that carry many requests each
	draining atomic.Bool
	serving  context.Context // ends when draining begins
	drain    context.CancelFunc
	idle     chan struct{} // holds a token if nothing was in flight at some time since draining began
}

func (t *traffic) open() {
	t.serving, t.drain = context.WithCancel(context.Background())
	t.idle = make(chan struct{}, 1)
}

// Enter counts n requests as in flight. Each must Leave, even if Enter fails.
// Enter fails before Open, and with coord.ErrShuttingDown while the gate is draining.
func (g *Gate) Enter(n int) error {
	g.traffic.requests.Add(int64(n))
	return g.Closed()
}

// Leave counts n requests as completed.
func (g *Gate) Leave(n int) {
	if g.traffic.requests.Add(-int64(n)) == 0 {
		g.traffic.wake()
	}
}

// OpenStream registers a connection or stream that carries many requests. Drain
// waits for CloseStream, which must be called even if OpenStream fails.
// OpenStream fails like Enter.
func (g *Gate) OpenStream() error {
	g.traffic.streams.Add(1)
	return g.Closed()
}

// CloseStream is called when a stream has completed the operations that it accepted.
func (g *Gate) CloseStream() {
	if g.traffic.streams.Add(-1) == 0 {
		g.traffic.wake()
	}
}

func (t *traffic) wake() {
	if !t.draining.Load() {
		return
	}
	select {
	case t.idle <- struct{}{}:
	default:
	}
}

// InFlight returns how many requests are in flight.
func (g *Gate) InFlight() int { return int(g.traffic.requests.Load()) }

// Streams returns how many streams are open.
func (g *Gate) Streams() int { return int(g.traffic.streams.Load()) }

// Draining returns a channel that is closed when the gate begins to drain.
func (g *Gate) Draining() <-chan struct{} { return g.traffic.serving.Done() }

// Closed returns why requests are rejected, nil if they are accepted. Requests with
// long responses call it from time to time, because Drain does not wait for them.
func (g *Gate) Closed() error {
	switch {
	case g.traffic.draining.Load():
		return coord.ErrShuttingDown
	case !g.IsOpen():
		return fmt.Errorf("%w: %s", errStarting, g.opts.Starting())
	}
	return nil
}

// Drain rejects new requests with coord.ErrShuttingDown, and waits until those
// in flight have completed and streams have ended. If ctx ends first, Drain returns
// an error that says how many requests were still in flight.
func (g *Gate) Drain(ctx context.Context) error {
	t := &g.traffic
	t.draining.Store(true)
	t.drain()
	for t.requests.Load() > 0 || t.streams.Load() > 0 {
		select {
		case <-t.idle:
		case <-ctx.Done():
			if n := t.requests.Load(); n > 0 {
				return fmt.Errorf("%d requests were cut off: %w", n, ctx.Err())
			}
			return nil
		}
	}
	t.wake() // another Drain
	return nil
}
