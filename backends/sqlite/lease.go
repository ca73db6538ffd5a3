package sqlite

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"time"
)

// Leases are kept in a separate file next to the database, because the database would sync each of the frequent
// renewals to disk. Leases need not survive a power cut, which ends the holders too.

// lease says who owns something, and until when by the wall clock.
type lease struct {
	Holder string    `json:"holder"`
	Ends   time.Time `json:"ends"`
}

// AcquireLease implements coord.Metadata. Leases end by this machine's clock.
func (s *Store) AcquireLease(ctx context.Context, name, holder string, ttl time.Duration) (bool, error) {
	doing := fmt.Sprintf("acquire lease %q for %q", name, holder)
	if ttl <= 0 {
		return false, fmt.Errorf("%s: it would end after %v, want a time from now", doing, ttl)
	}
	owned := false
	err := s.updateLeases(ctx, doing, func(leases map[string]lease) {
		if other, ok := leases[name]; ok && other.Holder != holder {
			return
		}
		owned = true
		leases[name] = lease{holder, time.Now().Add(ttl)}
	})
	return owned && err == nil, err
}

// ReleaseLease implements coord.Metadata.
func (s *Store) ReleaseLease(ctx context.Context, name, holder string) error {
	return s.updateLeases(ctx, fmt.Sprintf("release lease %q of %q", name, holder), func(leases map[string]lease) {
		if leases[name].Holder == holder {
			delete(leases, name)
		}
	})
}

// updateLeases changes the file of leases under a lock that excludes other processes.
func (s *Store) updateLeases(ctx context.Context, doing string, change func(map[string]lease)) error {
	if s.closed.Load() {
		return failed(ctx, doing, errors.New("the store is closed"))
	}
	path := s.path + ".leases.lock"
	lock, err := lockFile(ctx, path)
	if errors.Is(err, errLocked) {
		err = fmt.Errorf("%s is %w: %w", path, err, ctx.Err())
	}
	if err == nil {
		err = errors.Join(rewriteLeases(path, change), lock.Unlock())
	}
	return failed(ctx, doing, err)
}

// rewriteLeases passes the leases that have not ended to change, and stores the result.
func rewriteLeases(path string, change func(map[string]lease)) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	// A power cut may leave garbage in the file of leases, so a file that cannot be parsed counts as empty.
	var leases map[string]lease
	if err := json.Unmarshal(text, &leases); err != nil || leases == nil {
		leases = map[string]lease{}
	}
	for name, l := range leases {
		if time.Until(l.Ends) <= 0 {
			delete(leases, name)
		}
	}
	change(leases)
	if text, err = json.Marshal(leases); err != nil {
		return err
	}
	return overwrite(path, text)
}
