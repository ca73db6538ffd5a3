package sim

import (
	"fmt"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/protocol"
)

// simTrace is the log of a run.
type simTrace struct {
	lines []traceLine
}

type traceLine struct {
	at   protocol.Instant
	key  *simKey     // nil: it is a fault
	node *simReplica // the node of the fault, if it affects only one
	text string
}

// traced reports whether events of a key are logged. Callers check it first,
// so that nothing is formatted without a trace.
func (s *sim) traced(*simKey) bool { return s.trace != nil }

func (s *sim) note(k *simKey, format string, args ...any) {
	s.trace.lines = append(s.trace.lines, traceLine{at: s.now, key: k, text: fmt.Sprintf(format, args...)})
}

// noteNode logs a fault of one node, which affects the keys that it holds.
func (s *sim) noteNode(n *simReplica, format string, args ...any) {
	if s.trace != nil {
		s.note(nil, format, args...)
		s.trace.lines[len(s.trace.lines)-1].node = n
	}
}

func (s *sim) noteFault(format string, args ...any) {
	if s.trace != nil {
		s.note(nil, format, args...)
	}
}

// text returns the last lines about k, or about all keys if k is nil.
func (t *simTrace) text(k *simKey, limit int) string {
	var picked []traceLine
	for _, l := range t.lines {
		if k == nil || l.key == k ||
			(l.key == nil && (l.node == nil || (l.node.index < len(k.owned) && k.owned[l.node.index]))) {
			picked = append(picked, l)
		}
	}
	var b strings.Builder
	if over := len(picked) - limit; over > 0 {
		fmt.Fprintf(&b, "... %d earlier lines; -sim.trace=N prints the last N\n", over)
		picked = picked[over:]
	}
	for _, l := range picked {
		key := "*"
		if l.key != nil {
			key = l.key.name
		}
		fmt.Fprintf(&b, "%14v %-6s %s\n", time.Duration(l.at), key, l.text)
	}
	return b.String()
}

// name returns a short name for a version: its timestamp since the start of
// the world, and its writer.
func (s *sim) name(h *coord.Head) string {
	if !h.Exists() {
		return "nothing"
	}
	suffix := ""
	if h.Tombstone {
		suffix = "†"
	}
	return fmt.Sprintf("%s@%s/%d%s", s.when(h.Timestamp), h.Writer.ID, h.Writer.Incarnation, suffix)
}

func (s *sim) when(timestamp int64) string {
	if timestamp == 0 {
		return "0"
	}
	return time.Duration(timestamp - worldEpoch.UnixNano()).String()
}
