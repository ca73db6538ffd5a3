package reporting

import (
	"strings"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// lock is a locked version.
type lock struct {
	token     ring.Token
	timestamp int64
	value, id uint64
}

// noteLock follows the present version of a key.
func (k *keyspace) noteLock(key string, token ring.Token, v *version) {
	if v.lock == 0 {
		delete(k.locks, key)
		return
	}
	if k.locks == nil {
		k.locks = map[string]lock{}
	}
	k.locks[key] = lock{token, v.timestamp, v.value, v.lock}
}

// KnowsLocks reports whether the log also has the locks from before its start.
func (l *Log) KnowsLocks() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.knowsLocks
}

// LoadLocks runs between two commits. It has a function pass each stored version with a lock to add.
func (l *Log) LoadLocks(each func(add func(*coord.Position, *coord.Head)) error) error {
	err := each(func(key *coord.Position, h *coord.Head) {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.of(key.Keyspace).noteLock(strings.Clone(key.Key), key.Token, new(versionOf(key.Key, h)))
	})

	l.mu.Lock()
	defer l.mu.Unlock()
	l.knowsLocks = err == nil
	return err
}
