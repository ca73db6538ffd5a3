package journal

import (
	"strings"
	"sync"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// maxKeyspaces limits the keyspaces whose last changes are remembered, which include those of deleted tenants.
const maxKeyspaces = 1 << 16

// keyspaces knows when each keyspace has last changed. Unlike a table, it does not overflow when many keys change.
type keyspaces struct {
	mu sync.Mutex
	// changedAt has pointers, because an assignment to the map would keep the caller's string in memory.
	changedAt map[string]*time.Duration
	forgotten time.Duration // Changes up to the time forgotten may be missing.
}

func (k *keyspaces) add(name string, at time.Duration) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if last := k.changedAt[name]; last != nil {
		*last = max(*last, at)
		return
	}

	if len(k.changedAt) == maxKeyspaces {
		for _, last := range k.changedAt {
			k.forgotten = max(k.forgotten, *last)
		}
		clear(k.changedAt)
	}
	k.changedAt[strings.Clone(name)] = new(at)
}

// unchangedSince reports whether a keyspace is known to have no change after a time.
func (k *keyspaces) unchangedSince(name string, since time.Duration) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	last := k.changedAt[name]
	return k.forgotten <= since && (last == nil || *last <= since)
}

// ChangedKeyspaces returns, in any order, the keyspaces in which a user's key was stored after a moment, or in which
// an export of that moment has met a lock.
func (j *Journal) ChangedKeyspaces(since coord.Moment) (names []string, known bool) {
	k := &j.keyspaces
	k.mu.Lock()
	defer k.mu.Unlock()
	if since.Incarnation != j.incarnation || k.forgotten > since.Clock {
		return nil, false
	}

	size := 0
	for name, at := range k.changedAt {
		if *at > since.Clock {
			names = append(names, name)
			size += len(name)
		}
	}
	if size > coord.MaxDeltaBytes {
		return nil, false
	}
	return names, true
}
