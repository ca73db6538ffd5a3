package writelog

import (
	"fmt"
	"time"
)

// HeartbeatInterval is how long a Log stays silent before it writes a heartbeat: a line with the last number.
const HeartbeatInterval = time.Second

// Heartbeat makes the Log say soon how many lines it has had so far, unless it has had none. Heartbeat never waits.
func (l *Log) Heartbeat() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.seq > 0 {
		l.heartbeatDue = true
		l.signal()
	}
}

// takeHeartbeat returns the heartbeat that follows the queued lines, or nil if none is due. The caller holds mu.
func (l *Log) takeHeartbeat(end bool) []byte {
	due := l.heartbeatDue || (end && l.seq > 0)
	l.heartbeatDue = false
	if !due {
		return nil
	}

	b := fmt.Appendf(nil, `{"time":%q,"run":%q,"last_seq":%d,"last_time":%q`,
		l.now().UTC().Format(time.RFC3339Nano), l.runID, l.seq, l.latest.UTC().Format(time.RFC3339Nano))
	if end {
		b = append(b, `,"end":true`...)
	}
	return append(b, "}\n"...)
}
