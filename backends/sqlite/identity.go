package sqlite

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/gofrs/flock"

	"github.com/pairdb/coordinator/backends/internal/sqlstore"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
)

// lockPoll is how often lockFile tries a lock that another process holds.
const lockPoll = 25 * time.Millisecond

// errLocked means that another process held the lock until the context ended.
var errLocked = errors.New("locked by another process")

// lockFile creates a file if needed and takes the operating system's lock on the file. Unlock or the end of the
// process releases the lock. The file is never removed, because another process may be about to lock the file.
// The error is errLocked if another process held the lock until ctx ended.
func lockFile(ctx context.Context, path string) (*flock.Flock, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	lock := flock.New(path)
	for {
		if locked, err := lock.TryLock(); locked || err != nil {
			return lock, err
		}
		if !backoff.Sleep(ctx, lockPoll) {
			return nil, errLocked
		}
	}
}

// holder is the content of a lock file, and describes the process that holds the lock.
type holder struct {
	NodeID string    `json:"node_id"`
	PID    int       `json:"pid"`
	Host   string    `json:"host"`
	Since  time.Time `json:"since"`
}

// AcquireIdentity implements coord.Metadata. A lock on a file next to the database
// holds the node id, and the database counts the incarnations.
func (s *Store) AcquireIdentity(ctx context.Context, nodeID string) (coord.Identity, error) {
	doing := fmt.Sprintf("acquire node id %q", nodeID)
	var lock *flock.Flock
	var err error
	if nodeID == coord.AutoNodeID {
		nodeID, lock, err = s.lockFreeID(ctx)
	} else if lock, err = lockFile(ctx, s.identityPath(nodeID)); errors.Is(err, errLocked) {
		return coord.Identity{}, fmt.Errorf("%w: %q is held by %s: %w",
			coord.ErrNodeIDTaken, nodeID, describeHolder(s.identityPath(nodeID)), ctx.Err())
	}
	if err != nil {
		return coord.Identity{}, failed(ctx, doing, err)
	}
	incarnation, err := s.countIncarnation(ctx, nodeID)
	if err != nil {
		return coord.Identity{}, errors.Join(failed(ctx, doing, err), lock.Unlock())
	}
	return coord.Identity{
		Writer: coord.Writer{ID: nodeID, Incarnation: incarnation},
		Release: sync.OnceValue(func() error {
			if err := lock.Unlock(); err != nil {
				return fmt.Errorf("release node id %q: %w", nodeID, err)
			}
			return nil
		}),
	}, nil
}

// lockFreeID locks the lowest node id that no process holds. Concurrent processes get different ids.
func (s *Store) lockFreeID(ctx context.Context) (nodeID string, lock *flock.Flock, err error) {
	for n := 1; ; n++ {
		if err := ctx.Err(); err != nil {
			return "", nil, err
		}
		nodeID = numberedID(n)
		lock = flock.New(s.identityPath(nodeID))
		if locked, err := lock.TryLock(); locked || err != nil {
			return nodeID, lock, err
		}
	}
}

func numberedID(n int) string { return fmt.Sprint(coord.AutoNodeIDPrefix, n) }

// identityPath returns the lock file of a node id. The file name has a hash of the id, because an id may contain
// any character and be longer than a file name.
func (s *Store) identityPath(nodeID string) string {
	sum := sha256.Sum256([]byte(nodeID))
	return fmt.Sprintf("%s.node-%x.lock", s.path, sum[:16])
}

// countIncarnation records this process in the lock file of a node id, and counts one more start under that id.
func (s *Store) countIncarnation(ctx context.Context, nodeID string) (incarnation uint64, err error) {
	host, err := os.Hostname()
	if err != nil {
		host = "unknown host"
	}
	text, err := json.Marshal(holder{nodeID, os.Getpid(), host, time.Now().UTC().Truncate(time.Second)})
	if err != nil {
		return 0, err
	}
	if err := overwrite(s.identityPath(nodeID), text); err != nil {
		return 0, err
	}
	err = s.db.Update(ctx, func(tx sqlstore.Tx) error {
		_, err := tx.Get([]any{&incarnation}, `INSERT INTO identities (node_id, incarnation) VALUES ($1, 1)
			ON CONFLICT (node_id) DO UPDATE SET incarnation = incarnation + 1 RETURNING incarnation`, nodeID)
		return err
	})
	return incarnation, err
}

// overwrite replaces the content of a file. Truncating after the write keeps a crash from leaving an empty file.
func overwrite(path string, text []byte) error {
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(text, 0)
	if err == nil {
		err = f.Truncate(int64(len(text)))
	}
	return errors.Join(err, f.Close())
}

func describeHolder(path string) string {
	var h holder
	text, err := os.ReadFile(path)
	if err == nil {
		err = json.Unmarshal(text, &h)
	}
	if err != nil {
		return fmt.Sprintf("another process, which %s does not name (%v)", path, err)
	}
	return fmt.Sprintf("process %d on %s since %s", h.PID, h.Host, h.Since.Format(time.RFC3339))
}
