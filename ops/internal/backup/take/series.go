package take

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"github.com/pairdb/coordinator/ops/internal/backup/archive"
	"github.com/pairdb/coordinator/ops/internal/backup/objectstore"
	"github.com/pairdb/coordinator/ops/internal/progress"
	"github.com/pairdb/coordinator/ops/internal/remote"
)

// Clock tells the time of the cluster.
type Clock struct {
	ahead time.Duration // ahead is how far the cluster's clock is ahead of the local clock.
}

// ClockAt returns the clock of a cluster that has just told its time.
func ClockAt(now time.Time) Clock { return Clock{ahead: time.Until(now)} }

// Now returns the time by the cluster's clock.
func (c Clock) Now() time.Time { return time.Now().Add(c.ahead).UTC() }

// CautiousNow returns the earlier of the cluster's and the local time, so that one wrong clock removes nothing.
func (c Clock) CautiousNow() time.Time { return time.Now().Add(min(c.ahead, 0)) }

// Series describes the backups that one command adds to a store. Its methods are safe for concurrent use.
type Series struct {
	Conn     *remote.Conn
	Store    objectstore.Store
	Tenant   string // An empty Tenant selects all tenants.
	Policy   archive.Policy
	Interval time.Duration // Interval is that of a continuous job, or 0 for a single backup.
	Clock    Clock
	Reporter progress.Reporter
}

// Plan describes one backup of a Series.
type Plan struct {
	// Level says what the backup may become. A daily backup becomes a full one if need be, and begins again if it loses
	// its snapshot. A frequent backup does neither, and a minute backup omits the unchanged tenants.
	Level archive.Level
	Began time.Time // Began is the time in the name of a frequent backup.
	// Bases are the backups on which it may build, newest first. A frequent backup needs at least one.
	Bases []*archive.Manifest
	Least archive.Place // Least is the least place that the backup may get.
}

// Open lists the store before a command's first backup, and returns the least place of that backup.
func (s Series) Open(ctx context.Context, cluster string) (*archive.Index, archive.Place, error) {
	x, err := archive.OpenIndex(ctx, s.Store, nil)
	switch {
	case errors.Is(err, fs.ErrNotExist): // The directory does not exist before the first backup.
		x = new(archive.Index)
	case err != nil:
		return nil, archive.Place{}, err
	default:
		// Abandoned uploads are removed first, because the leftovers may have filled the store.
		s.AbortAbandoned(ctx)
	}

	if other := x.LastForeign(cluster); other != nil {
		s.Reporter.Printf("%s also has backups of another cluster, %s; they are neither continued nor removed",
			s.Store.Path(""), other.Cluster)
	}
	place, err := x.ReadNextPlace(ctx)
	return x, place, err
}

// AbortAbandoned removes the uploads of killed commands. A failure is only a warning.
func (s Series) AbortAbandoned(ctx context.Context) {
	if err := archive.AbortAbandoned(ctx, s.Store, s.Clock.CautiousNow()); err != nil {
		s.Reporter.Printf("warning: %v", err)
	}
}

// Take makes one backup, without listing the store. If a frequent backup cannot be incremental, the error is a
// *FullNeededError.
func (s Series) Take(ctx context.Context, plan Plan) (*archive.Manifest, *Result, error) {
	job := s.newJob()
	job.buildOn(plan.Bases)
	if plan.Level < archive.Daily {
		job.name = archive.NewFrequentName(plan.Began, plan.Level, plan.Bases[0].Chain)
		job.sparse = plan.Level == archive.Minute
		job.neverFull = true
		job.restarts = 0
	}

	m, err := job.write(ctx, plan.Least)
	if err == nil {
		err = job.checkPrevious(ctx, m)
	}
	if err != nil {
		return nil, nil, err
	}

	job.record(ctx)
	r := job.result(s.Store.Path(m.DataObject()))
	r.Level = "full"
	if r.Incremental {
		r.Level = plan.Level.String()
	}
	return m, r, nil
}

func (s Series) newJob() *storeJob {
	return &storeJob{
		backupJob: backupJob{
			conn: s.Conn, opts: Options{Tenant: s.Tenant}, reporter: s.Reporter,
			restarts: maxRestarts, interval: s.Interval,
		},
		store: s.Store, policy: s.Policy, clock: s.Clock,
	}
}

// checkPrevious withdraws a new backup whose base somebody has removed. Otherwise the job would report useless backups
// as successes until its next listing.
func (s *storeJob) checkPrevious(ctx context.Context, m *archive.Manifest) error {
	if m.Previous == "" {
		return nil
	}
	switch r, err := s.store.Get(ctx, m.Previous+archive.ManifestSuffix); {
	case errors.Is(err, fs.ErrNotExist):
		err = fmt.Errorf("its base was removed: %w", err)
		return errors.Join(err, s.store.Delete(ctx, m.Name+archive.ManifestSuffix))
	case err == nil:
		_ = r.Close() // Closing an object that was only opened loses nothing.
	}
	return nil // Any other error says nothing about the base.
}
