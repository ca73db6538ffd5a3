// Package claims remembers which of the transactions that wait for a key began first, so that the others stand back
// (see coord.Priority). Only fairness depends on these claims, so they stay in memory, and a full table ignores new keys.
package claims

import (
	"maps"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
)

const (
	maxClaims = 1 << 16
	maxHold   = time.Second
)

// Table holds the earliest waiting transaction of each key. The zero Table is empty. Table is safe for concurrent use.
type Table struct {
	size atomic.Int64 // size is len(byKey), and lets callers skip the mutex while the table is empty.

	mu     sync.Mutex
	byKey  map[coord.Position]held
	pruned time.Time
}

type held struct {
	claim coord.Priority
	ends  time.Time
}

// Meet records for a limited time (hold) that a transaction waits for a key, unless the priority is zero or a
// transaction that began earlier waits too. Meet returns the priority that is recorded for the key afterwards.
func (t *Table) Meet(key *coord.Position, claim coord.Priority, hold time.Duration) coord.Priority {
	if claim.Since == 0 && t.size.Load() == 0 {
		return coord.Priority{}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	if now.Sub(t.pruned) > maxHold {
		maps.DeleteFunc(t.byKey, func(_ coord.Position, h held) bool { return !now.Before(h.ends) })
		t.pruned = now
	}
	h, known := t.byKey[*key]
	if !now.Before(h.ends) {
		h = held{}
	}
	if claim.Since != 0 && !h.claim.Before(claim.Since) && (known || len(t.byKey) < maxClaims) {
		if t.byKey == nil {
			t.byKey = map[coord.Position]held{}
		}
		h = held{claim, now.Add(min(hold, maxHold))}
		t.byKey[coord.Position{Token: key.Token, Keyspace: strings.Clone(key.Keyspace), Key: strings.Clone(key.Key)}] = h
	}
	t.size.Store(int64(len(t.byKey)))
	return h.claim
}

// End forgets the transaction that waits for a key, if that transaction has the given start time.
func (t *Table) End(key *coord.Position, of coord.Since) {
	if t.size.Load() == 0 {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.byKey[*key].claim.Since == of {
		delete(t.byKey, *key)
	}
}
