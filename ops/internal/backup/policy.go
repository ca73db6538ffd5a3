package backup

import (
	"context"
	"io"
	"slices"
	"time"

	"github.com/pairdb/coordinator/ops/internal/human"
)

const (
	// maxChainAge begins a new chain every week. It is half a day less, so that the weekday
	// of a nightly job's full backup does not depend on how long that takes.
	maxChainAge = 7*24*time.Hour - 12*time.Hour
	// maxChainLength bounds the memory of a restore, which holds a block of each backup.
	maxChainLength = 25
	// abandonedAfter is how long after its beginning a backup without a manifest counts as failed. It
	// is well above a day, so that a nightly job never aborts a slow one of the night before.
	abandonedAfter = 3 * 24 * time.Hour
)

// Policy says how backups are kept in a Store.
type Policy struct {
	// Keep is how long a chain stays after its last backup; 0: forever. The last chain always stays.
	Keep time.Duration
	// Recipients are public keys of age, or lists of them with commas. None: do not encrypt.
	Recipients []string
	// Full begins a new chain.
	Full bool
}

// Check returns an error if the recipients are invalid.
func (p *Policy) Check() error {
	_, err := encrypt(io.Discard, publicKeys(p.Recipients))
	return err
}

// newChainReason returns why the next backup should not continue last, or "". The cluster may
// have more reasons.
func (p *Policy) newChainReason(last *Entry, now time.Time) string {
	chain := last.chain()
	// A chain can only be removed as a whole, so none may grow for longer than backups are kept.
	age := now.Sub(chain[0].Time)
	switch {
	case last.Problem != "":
		return last.Problem
	case slices.ContainsFunc(chain, func(e *Entry) bool { return e.touched }):
		return "an object of the last chain was modified after its backup"
	case !slices.Equal(last.Recipients, publicKeys(p.Recipients)): // one identity must open a whole chain
		return "the recipients have changed"
	case len(chain) >= maxChainLength:
		return "the last chain has " + human.Count(int64(len(chain)), "backup")
	case age > maxChainAge || p.Keep > 0 && age > p.Keep:
		return "the last full backup is of " + human.Time(chain[0].Time.Unix())
	}
	return ""
}

// expired returns the backups to remove after own was written, newest first, so that the rest of a
// chain can be restored if the removal stops halfway. Those of other clusters or tenants may have
// another policy, and stay.
func (p *Policy) expired(l listing, own *Entry, now time.Time) (old []*Entry) {
	if p.Keep == 0 {
		return nil
	}
	needed, full := map[string]bool{own.Chain: true}, own.chain()[0]
	for _, e := range l.entries {
		// Only a chain that ended before own's began is obsolete. Otherwise two commands that
		// run at once could remove each other's chains.
		if now.Sub(e.Time) <= p.Keep || !e.Time.Before(full.Time) {
			needed[e.Chain] = true
		}
	}
	for _, e := range slices.Backward(l.entries) {
		if e.readable() && e.Cluster == own.Cluster && e.Only == own.Only && !needed[e.Chain] {
			old = append(old, e)
		}
	}
	return old
}

// prune removes expired backups, and returns their number. With Keep, it also removes
// objects whose manifest was never written. One whose manifest was lost stays while others continue
// its chain, because they can still be restored as files.
func (p *Policy) prune(ctx context.Context, store Store, l listing, own *Entry, now time.Time) (int, error) {
	old := p.expired(l, own, now)
	var names []string
	for _, e := range old {
		names = append(names, e.Name+manifestSuffix, e.object())
	}
	for _, name := range l.orphans {
		if p.Keep > 0 && beganBefore(name, now.Add(-max(p.Keep, abandonedAfter))) && !l.needs(name) {
			names = append(names, name)
		}
	}
	for _, name := range names {
		if err := store.Delete(ctx, name); err != nil {
			return 0, err
		}
	}
	return len(old), nil
}

// beganBefore reports whether an object belongs to a backup that began before a time.
func beganBefore(object string, t time.Time) bool {
	_, began, ok := parseName(object)
	return ok && began.Before(t)
}
