package archive

import (
	"context"
	"io"
	"slices"
	"time"

	"github.com/pairdb/coordinator/ops/internal/backup/format"
	"github.com/pairdb/coordinator/ops/internal/backup/objectstore"
	"github.com/pairdb/coordinator/ops/internal/human"
)

const (
	// maxChainAge forces a full backup every week. Half a day is subtracted, so that with nightly backups
	// the weekday of the full backup does not depend on how long a backup takes.
	maxChainAge = 7*24*time.Hour - 12*time.Hour
	// MaxChainLength limits a full backup plus its incremental backups,
	// because a restore holds a block of each in memory.
	MaxChainLength = 128
	// abandonedAfter is the age at which a backup without a manifest counts as failed. The limit is well
	// above a day, so that a nightly backup never aborts a slow backup from the night before.
	abandonedAfter = 3 * 24 * time.Hour
	// minuteLifetime is how long minute backups stay after the end of their hour.
	minuteLifetime = 3 * day
	// activeFor is the least time that a chain stays after a frequent backup, because a job may be continuing it.
	activeFor = time.Hour
)

// Policy says how backups are kept in a Store.
type Policy struct {
	// Keep is how long a full backup and its incremental backups stay after the last of these was made;
	// 0 means forever. Otherwise minute backups stay for three days at most.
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
	_, err := format.Encrypt(io.Discard, format.PublicKeys(p.Recipients))
	return err
}

// UnusableReason returns why no backup can build on last, or "".
func (p *Policy) UnusableReason(last *Entry) string {
	switch {
	case last.Problem != "":
		return last.Problem
	case slices.ContainsFunc(last.Lineage(), func(e *Entry) bool { return e.touched }):
		return "an object of the last chain was modified after its backup"
	case !slices.Equal(last.Recipients, format.PublicKeys(p.Recipients)):
		// One secret key must decrypt a full backup and all its incremental backups.
		return "the recipients have changed"
	}
	return ""
}

// NewChainReason returns why the policy wants a full backup instead of an incremental backup on top of last, or "".
func (p *Policy) NewChainReason(last *Entry, now time.Time) string {
	chain := last.Lineage()
	// A full backup and its incremental backups are only removed together, so they must not span more than Keep.
	age := now.Sub(chain[0].Time).Abs()
	switch unusable := p.UnusableReason(last); {
	case unusable != "":
		return unusable
	case len(chain) >= MaxChainLength:
		return "the last chain has " + human.Count(int64(len(chain)), "backup")
	case age > maxChainAge || (p.Keep > 0 && age > p.Keep):
		return "the last full backup is of " + chain[0].When()
	}
	return ""
}

// expired returns the full and daily backups to remove after a new backup (own) was written. The newest comes first, so
// that the remaining backups can still be restored if the removal stops halfway. Backups of other clusters or tenants
// may have another policy, and stay.
func (p *Policy) expired(l Listing, own *Entry, now time.Time) (old []*Entry) {
	if p.Keep == 0 {
		return nil
	}
	ours := func(e *Entry) bool { return e.Readable() && e.Cluster == own.Cluster && e.Only == own.Only }
	needed := map[string]bool{own.Chain: true}
	keepLast := func(complete func(*Entry) bool) {
		if e := l.Last(func(e *Entry) bool { return ours(e) && e.Problem == "" && complete(e) }); e != nil {
			needed[e.Chain] = true
		}
	}
	keepLast(func(e *Entry) bool { return len(e.Missing) == 0 })
	for _, id := range own.Missing {
		keepLast(func(e *Entry) bool { return !slices.Contains(e.Missing, id) })
	}
	full := own.Lineage()[0]
	made := now
	for _, e := range slices.Backward(l.Entries) {
		if !e.Time.After(now) { // A backup that is dated in the future counts as made with its successor.
			made = e.Time
		}
		// A chain (a full backup and its incremental backups) stays unless the chain ended before the new backup's
		// chain began. Otherwise two commands that run at once could remove each other's chains.
		if now.Sub(made) <= p.Keep || e.compare(&full.Manifest) >= 0 {
			needed[e.Chain] = true
		}
	}
	active := l.continuedSince(now.Add(-max(p.Keep, activeFor)))
	for _, e := range slices.Backward(l.Entries) {
		if ours(e) && e.Label.Level == Daily && !needed[e.Chain] && !active[LabelOf(e.Chain).ID] {
			old = append(old, e)
		}
	}
	return old
}

// continuedSince returns the ids of the full backups whose chains have got a frequent backup since a time.
func (l Listing) continuedSince(t time.Time) map[string]bool {
	chains := map[string]bool{}
	for _, o := range l.frequent {
		if o.isManifest() && !o.made().Before(t) {
			chains[o.Chain] = true
		}
	}
	return chains
}

// expiredFrequent returns the objects of old minute backups, and of the frequent backups in expired chains (old).
// A backup comes before its base, and a manifest before its data.
func (p *Policy) expiredFrequent(l Listing, own *Entry, old []*Entry, now time.Time) (objects []backupObject) {
	if p.Keep == 0 {
		return nil
	}
	byID := map[string]*Entry{}
	for _, e := range l.Entries {
		byID[e.Label.ID] = e
	}
	active := l.continuedSince(now.Add(-max(p.Keep, abandonedAfter)))
	// A minute backup builds on no minute backup of another hour, so whole hours can go.
	limit := now.Add(-minuteLifetime).Truncate(time.Hour)

	for _, o := range slices.Backward(l.frequent) {
		var expired bool
		switch full := byID[o.Chain]; {
		case full == nil: // The full backup has lost its manifest, but a user can still name the files.
			expired = !active[o.Chain] && o.Began.Before(limit)
		case full.Cluster == own.Cluster && full.Only == own.Only:
			expired = (o.Level == Minute && o.Began.Before(limit)) || slices.Contains(old, full)
		}
		if expired {
			objects = append(objects, o)
		}
	}
	return objects
}

// Prune removes expired backups, and returns how many. If Keep is set, prune also removes old data objects without
// a manifest. Such an object stays while incremental backups may build on the object, because a user can still
// restore these backups by naming the files.
func (p *Policy) Prune(
	ctx context.Context, store objectstore.Store, l Listing, own *Entry, now time.Time,
) (int, error) {
	old := p.expired(l, own, now)
	removed := len(old)
	var names []string
	for _, o := range p.expiredFrequent(l, own, old, now) {
		names = append(names, o.Name)
		if o.isManifest() {
			removed++
		}
	}
	for _, e := range old {
		names = append(names, e.Name+ManifestSuffix, e.DataObject())
	}
	for _, name := range l.orphans {
		if lost, _ := ParseName(name); lost.Level < Daily {
			continue // The object goes with its hour or its chain.
		}
		if p.Keep > 0 && beganBefore(name, now.Add(-max(p.Keep, abandonedAfter))) && !l.needs(name) {
			names = append(names, name)
		}
	}
	for _, name := range names {
		if err := store.Delete(ctx, name); err != nil {
			return 0, err
		}
	}
	return removed, nil
}

// AbortAbandoned removes the uploads of killed commands. Such uploads are invisible in a bucket, but cost money.
func AbortAbandoned(ctx context.Context, store objectstore.Store, now time.Time) error {
	limit := now.Add(-abandonedAfter)
	return store.Abort(ctx, func(name string) bool { return beganBefore(name, limit) })
}

// beganBefore reports whether an object belongs to a backup that began before a time.
func beganBefore(object string, t time.Time) bool {
	l, ok := ParseName(object)
	return ok && l.Began.Before(t)
}
