package handoff

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// maxHints and maxHintBytes limit the hints of all nodes together.
const (
	maxHints     = 50_000
	maxHintBytes = 64 << 20
)

// memory holds the hints, and the dirty ranges that are not stored yet. It is safe for concurrent use.
type memory struct {
	mu     sync.Mutex
	queues map[string]*queue
	count  int
	stats  Stats
}

// queue is what one node has missed.
type queue struct {
	hints  map[coord.Position]coord.Hint
	bytes  int64
	oldest time.Time // oldest is at most the Since of every hint.
	// dirty has the ranges that are not stored yet. The value is true if a hint was dropped, so that the range needs a
	// repair even after a complete replay.
	dirty map[uint16]bool
}

func position(h *coord.Hint) coord.Position {
	return coord.Position{Token: h.Token, Keyspace: h.Keyspace, Key: h.Key}
}

// queue returns a node's queue, which it creates if necessary. The caller holds m.mu.
func (m *memory) queue(node string) *queue {
	if m.queues[node] == nil {
		m.queues[node] = &queue{hints: map[coord.Position]coord.Hint{}, dirty: map[uint16]bool{}}
	}
	return m.queues[node]
}

func (q *queue) markDirty(r uint16, dropped bool) { q.dirty[r] = q.dirty[r] || dropped }

// add keeps the newest hint for each node and key, as far as the limits allow. first reports whether nothing was
// waiting for the node.
func (m *memory) add(h coord.Hint) (first bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	q := m.queue(h.Node)
	first = len(q.hints)+len(q.dirty) == 0
	if old, replaces := q.hints[position(&h)]; replaces {
		if old.Version.Compare(&h.Version.Head) >= 0 {
			return false
		}
		m.remove(q, &old)
	}
	full := m.count >= maxHints || m.stats.MemoryBytes+h.Size() > maxHintBytes
	q.markDirty(coord.RangeOf(h.Token), full)
	if full {
		m.stats.Dropped++
		return first
	}
	if len(q.hints) == 0 || h.Since.Before(q.oldest) {
		q.oldest = h.Since
	}
	q.hints[position(&h)] = h
	q.bytes += h.Size()
	m.stats.MemoryBytes += h.Size()
	m.count++
	return first
}

// remove takes a hint out of its queue. The caller holds m.mu.
func (m *memory) remove(q *queue, h *coord.Hint) {
	delete(q.hints, position(h))
	q.bytes -= h.Size()
	m.stats.MemoryBytes -= h.Size()
	m.count--
}

// next returns some hints of a node: at most limit, and no more once they have maxBytes.
func (m *memory) next(node string, limit int, maxBytes int64) (hints []coord.Hint) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, h := range m.queue(node).hints {
		if len(hints) == limit || maxBytes <= 0 {
			break
		}
		hints = append(hints, h)
		maxBytes -= h.Size()
	}
	return hints
}

// settle removes a node's delivered hints, unless newer ones have replaced them.
func (m *memory) settle(node string, delivered []coord.Hint) {
	m.mu.Lock()
	defer m.mu.Unlock()
	q := m.queue(node)
	m.stats.Replayed += uint64(len(delivered))
	for _, h := range delivered {
		if held, ok := q.hints[position(&h)]; ok && held.Version.Compare(&h.Version.Head) <= 0 {
			m.remove(q, &held)
		}
	}
	if len(q.hints) == 0 {
		maps.DeleteFunc(q.dirty, func(_ uint16, dropped bool) bool { return !dropped })
	}
}

// drop leaves to anti-entropy the hints for whose Since expired returns true.
func (m *memory) drop(expired func(time.Time) bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for node, q := range m.queues {
		if len(q.hints)+len(q.dirty) == 0 {
			delete(m.queues, node)
		}
		if !expired(q.oldest) {
			continue
		}
		q.oldest = time.Time{}
		for _, h := range q.hints {
			if expired(h.Since) {
				m.remove(q, &h)
				q.markDirty(coord.RangeOf(h.Token), true)
				m.stats.Dropped++
			} else if q.oldest.IsZero() || h.Since.Before(q.oldest) {
				q.oldest = h.Since
			}
		}
	}
}

// unstored returns the dirty ranges that the store may lack, by node.
func (m *memory) unstored() map[string][]uint16 {
	m.mu.Lock()
	defer m.mu.Unlock()
	all := map[string][]uint16{}
	for node, q := range m.queues {
		if len(q.dirty) > 0 {
			all[node] = slices.Collect(maps.Keys(q.dirty))
		}
	}
	return all
}

// forget removes dirty ranges that the store has taken.
func (m *memory) forget(stored map[string][]uint16) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for node, ranges := range stored {
		for _, r := range ranges {
			delete(m.queue(node).dirty, r)
		}
	}
}

// backlogs returns the totals of each node that has hints or unstored ranges.
func (m *memory) backlogs() map[string]coord.HintBacklog {
	m.mu.Lock()
	defer m.mu.Unlock()
	all := map[string]coord.HintBacklog{}
	for node, q := range m.queues {
		b := coord.HintBacklog{Node: node, Hints: int64(len(q.hints)), Bytes: q.bytes, DirtyRanges: len(q.dirty)}
		if b.Hints > 0 {
			b.Oldest = q.oldest
		}
		if b.Hints > 0 || b.DirtyRanges > 0 {
			all[node] = b
		}
	}
	return all
}
