package writelog

import (
	"fmt"
	"time"
)

// MarkInterval is how long a Log stays silent before it writes a mark.
const MarkInterval = time.Second

// Mark makes the Log say soon how many lines it has had so far, unless it has had none. Mark never waits.
func (l *Log) Mark() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.seq > 0 {
		l.markDue = true
		l.signal()
	}
}

// takeMark returns the mark that follows the queued lines, or nil if none is due. The caller holds mu.
func (l *Log) takeMark(end bool) []byte {
	due := l.markDue || (end && l.seq > 0)
	l.markDue = false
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
