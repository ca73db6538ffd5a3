package redis

import (
	"sync/atomic"
	"time"
)

// A library that finds its connection closed sends the whole pipeline again, including the commands that have run.
// So a connection whose token has expired, or whose coordinator shuts down, ends only between two pipelines.
// The protocol does not mark that point, and libraries write a pipeline in many parts. The only sign is a pause.
const (
	// pipelinePause is the shortest silence that counts as the end of a pipeline. A reply can be delayed by as much
	// (see connection.findPipelineEnd), so it must stay below the timeouts of libraries.
	pipelinePause = 500 * time.Millisecond
	// shutdownGrace is for how long a connection that never pauses is read during a shutdown.
	shutdownGrace = 2 * time.Second
)

// pipelines tracks where a connection's pipelines end.
type pipelines struct {
	// between is set from a pause between two commands until the next command is accepted. Closing the connection
	// then makes no command run twice.
	between bool
	// waitingSince is when the connection began to wait for input, in Unix nanoseconds, or 0 while it does not wait.
	// A shutdown reads it from another goroutine.
	waitingSince atomic.Int64
	lastRead     time.Time // lastRead is when shutdownGrace ends, and is zero before a shutdown.
}

// fill waits for more input, and notes whether that input begins a pipeline.
func (c *connection) fill() error {
	if !c.in.Buffered() {
		defer c.session.halt.expire()
	}

	complete := c.inputIsComplete()
	began := time.Now()
	c.pipelines.waitingSince.Store(began.UnixNano())
	defer c.pipelines.waitingSince.Store(0)

	c.limitReading()
	err := c.in.Fill()
	if complete && time.Since(began) >= pipelinePause {
		c.pipelines.between = true
	}
	return err
}

// inputIsComplete reports whether the input so far ends neither within a command nor within a MULTI block.
func (c *connection) inputIsComplete() bool { return !c.in.Pending() && !c.transaction.open }

// findPipelineEnd holds back the last replies of a connection that should end, until more input arrives or the client
// has paused. A busy client never pauses by itself, but it waits for the replies at the end of each pipeline.
func (c *connection) findPipelineEnd() {
	shouldEnd := c.pastExpiry() || c.shuttingDown()
	if !shouldEnd || len(c.batch) == 0 || !c.inputIsComplete() {
		return
	}
	c.limitReading()
	if c.socket.staysSilent(pipelinePause) {
		c.pipelines.between = true
	}
}

func (c *connection) shuttingDown() bool {
	select {
	case <-c.session.gate.Traffic.Draining():
		return true
	default:
		return false
	}
}

// limitReading makes the next read fail at the end of the pipeline, if the coordinator shuts down.
func (c *connection) limitReading() {
	if !c.shuttingDown() {
		return
	}
	p := &c.pipelines
	if p.lastRead.IsZero() {
		p.lastRead = time.Now().Add(shutdownGrace)
	}
	wait := min(pipelinePause, time.Until(p.lastRead))
	if p.between {
		wait = 0
	}
	_ = c.conn.SetReadDeadline(time.Now().Add(wait)) // This fails only if the connection is closed.
}

// interrupt is limitReading for a read that began before the shutdown. Any goroutine may call interrupt.
func (c *connection) interrupt() {
	silentSince := time.Now()
	if since := c.pipelines.waitingSince.Load(); since != 0 {
		silentSince = time.Unix(0, since)
	}
	_ = c.conn.SetReadDeadline(silentSince.Add(pipelinePause)) // This fails only if the connection is closed.
}
