package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"time"
)

// clusterClock tells the time of the cluster.
type clusterClock struct {
	ahead time.Duration // ahead is how far the cluster's clock is ahead of the local clock.
}

// now returns the time by the cluster's clock.
func (c clusterClock) now() time.Time { return time.Now().Add(c.ahead).UTC() }

// cautiousNow returns the earlier of the cluster's and the local time, so that one wrong clock removes nothing.
func (c clusterClock) cautiousNow() time.Time { return time.Now().Add(min(c.ahead, 0)) }

// open lists the store before a command's first backup, and returns the least place of that backup.
func (s *storeJob) open(ctx context.Context, cluster string) (*index, Place, error) {
	x, err := openIndex(ctx, s.store, nil)
	switch {
	case errors.Is(err, fs.ErrNotExist): // The directory does not exist before the first backup.
		x = new(index)
	case err != nil:
		return nil, Place{}, err
	default:
		// Abandoned uploads are removed first, because the leftovers may have filled the store.
		s.abortAbandoned(ctx)
	}
	if other := x.lastForeign(cluster); other != nil {
		s.reporter.Printf("%s also has backups of another cluster, %s; they are neither continued nor removed",
			s.store.Path(""), other.Cluster)
	}
	place, err := x.nextPlace(ctx)
	return x, place, err
}

// abortAbandoned removes the uploads of killed commands. Such uploads are invisible in a bucket, but cost money.
func (s *storeJob) abortAbandoned(ctx context.Context) {
	limit := s.cautiousNow().Add(-abandonedAfter)
	if err := s.store.Abort(ctx, func(name string) bool { return beganBefore(name, limit) }); err != nil {
		s.reporter.Printf("warning: %v", err)
	}
}

// run makes one backup of a continuous job, without listing the store.
func (s *storeJob) run(ctx context.Context, least Place) outcome {
	began := time.Now()
	m, err := s.write(ctx, least)
	if err == nil {
		err = s.checkPrevious(ctx, m)
	}
	if err != nil {
		return outcome{err: err}
	}

	s.record(ctx)
	r := s.result(s.store.Path(m.object()))
	r.Level = "full"
	if r.Incremental {
		r.Level = labelOf(m.Name).level.String()
	}
	return outcome{manifest: m, result: r, took: time.Since(began)}
}

// checkPrevious withdraws a new backup whose base somebody has removed. Otherwise the job would report useless backups
// as successes until its next listing.
func (s *storeJob) checkPrevious(ctx context.Context, m *Manifest) error {
	if m.Previous == "" {
		return nil
	}
	switch r, err := s.store.Get(ctx, m.Previous+manifestSuffix); {
	case errors.Is(err, fs.ErrNotExist):
		return errors.Join(fmt.Errorf("its base was removed: %w", err), s.store.Delete(ctx, m.Name+manifestSuffix))
	case err == nil:
		_ = r.Close() // Closing an object that was only opened loses nothing.
	}
	return nil // Any other error says nothing about the base.
}
