package backup

import (
	"context"
	"io"
	"slices"
	"time"

	"github.com/pairdb/coordinator/ops/internal/human"
)

const (
	// maxChainAge forces a full backup every week. Half a day is subtracted, so that with nightly backups
	// the weekday of the full backup does not depend on how long a backup takes.
	maxChainAge = 7*24*time.Hour - 12*time.Hour
	// maxChainLength limits a full backup plus its incremental backups,
	// because a restore holds a block of each in memory.
	maxChainLength = 25
	// abandonedAfter is the age at which a backup without a manifest counts as failed. The limit is well
	// above a day, so that a nightly backup never aborts a slow backup from the night before.
	abandonedAfter = 3 * 24 * time.Hour
)

// Policy says how backups are kept in a Store.
type Policy struct {
	// Keep is how long a full backup and its incremental backups stay after the last of these was made;
	// 0 means forever.
	// The newest such group always stays, and so do the last complete backup of each tenant and of all tenants.
	Keep time.Duration
	// Recipients are public keys of age or SSH, or comma-separated lists of keys.
	// Without recipients, backups are not encrypted.
	Recipients []string
	// Full forces a full backup instead of an incremental backup.
	Full bool
}

// Check returns an error if the recipients are invalid.
func (p *Policy) Check() error {
	_, err := encrypt(io.Discard, publicKeys(p.Recipients))
	return err
}

// newChainReason returns why the policy wants a full backup instead of an incremental backup on top of last, or "".
func (p *Policy) newChainReason(last *Entry, now time.Time) string {
	chain := last.chain()
	// A full backup and its incremental backups are only removed together, so they must not span more than Keep.
	age := now.Sub(chain[0].Time).Abs()
	switch {
	case last.Problem != "":
		return last.Problem
	case slices.ContainsFunc(chain, func(e *Entry) bool { return e.touched }):
		return "an object of the last chain was modified after its backup"
	case !slices.Equal(last.Recipients, publicKeys(p.Recipients)):
		// One secret key must decrypt a full backup and all its incremental backups.
		return "the recipients have changed"
	case len(chain) >= maxChainLength:
		return "the last chain has " + human.Count(int64(len(chain)), "backup")
	case age > maxChainAge || (p.Keep > 0 && age > p.Keep):
		return "the last full backup is of " + chain[0].when()
	}
	return ""
}

// expired returns the backups to remove after a new backup (own) was written. The newest comes first, so that the
// remaining backups can still be restored if the removal stops halfway. Backups of other clusters or tenants may
// have another policy, and stay.
func (p *Policy) expired(l listing, own *Entry, now time.Time) (old []*Entry) {
	if p.Keep == 0 {
		return nil
	}
	ours := func(e *Entry) bool { return e.readable() && e.Cluster == own.Cluster && e.Only == own.Only }
	needed := map[string]bool{own.Chain: true}
	keepLast := func(complete func(*Entry) bool) {
		if e := l.last(func(e *Entry) bool { return ours(e) && e.Problem == "" && complete(e) }); e != nil {
			needed[e.Chain] = true
		}
	}
	keepLast(func(e *Entry) bool { return len(e.Missing) == 0 })
	for _, id := range own.Missing {
		keepLast(func(e *Entry) bool { return !slices.Contains(e.Missing, id) })
	}
	full := own.chain()[0]
	made := now
	for _, e := range slices.Backward(l.entries) {
		if !e.Time.After(now) { // A backup that is dated in the future counts as made with its successor.
			made = e.Time
		}
		// A chain (a full backup and its incremental backups) stays unless the chain ended before the new backup's
		// chain began. Otherwise two commands that run at once could remove each other's chains.
		if now.Sub(made) <= p.Keep || e.compare(&full.Manifest) >= 0 {
			needed[e.Chain] = true
		}
	}
	for _, e := range slices.Backward(l.entries) {
		if ours(e) && !needed[e.Chain] {
			old = append(old, e)
		}
	}
	return old
}

// prune removes expired backups, and returns how many. If Keep is set, prune also removes old data objects without
// a manifest. Such an object stays while incremental backups may build on the object, because a user can still
// restore these backups by naming the files.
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
