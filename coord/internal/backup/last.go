package backup

import (
	"context"
	"errors"
	"strconv"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
)

const (
	// lastCheckpoint names the metadata store's entry with the time of the last backup, in decimal Unix seconds.
	lastCheckpoint = "last-backup"
	// lastInterval is how often a coordinator reads the time of the last backup from the metadata store.
	lastInterval = 15 * time.Second
	// recordTimeout is how long Record waits for the metadata store.
	recordTimeout = 2 * time.Second
)

// Last returns when the last recorded backup began, in Unix seconds, or 0 if none is known. Last does no I/O.
// If the metadata store loses recent writes, the result may be too early, but never too late.
func (s *Service) Last() int64 { return max(s.last.Load(), s.unsaved.Load()) }

// Record notes for all coordinators that a backup, which began age ago, is stored and verified.
// The recorded time comes from the cluster's clock, so the client's clock does not matter.
// If the metadata store is unavailable, the time stays in memory until Run can save the time.
func (s *Service) Record(ctx context.Context, clusterID string, age time.Duration) error {
	if err := checkCluster(s.cluster.View(), clusterID); err != nil {
		return err
	}
	began := s.cluster.Clock.Wall().Add(-age).Unix()
	bounded, cancel := context.WithTimeout(ctx, recordTimeout)
	defer cancel()
	err := s.save(bounded, began)
	if errors.Is(err, coord.ErrMetadataUnavailable) {
		s.unsaved.Store(max(began, s.unsaved.Load()))
		return nil
	}
	return err
}

// save raises the stored time of the last backup to began, in Unix seconds.
func (s *Service) save(ctx context.Context, began int64) error {
	last, err := s.readLast(ctx)
	if err != nil {
		return err
	}
	if last > s.cluster.Clock.Wall().Unix() {
		// A stored backup time in the future is ignored, or it would hide all later backups.
		last = 0
	}
	last = max(last, began)
	if err := s.options.Metadata.SaveCheckpoint(ctx, lastCheckpoint, strconv.AppendInt(nil, last, 10)); err != nil {
		return err
	}
	s.last.Store(last)
	return nil
}

// Run learns of the backups that other coordinators record, until ctx ends.
func (s *Service) Run(ctx context.Context) {
	const what = "read the time of the last backup"
	s.cluster.Report(ctx, what, s.refresh(ctx))
	s.cluster.Repeat(ctx, lastInterval, what, s.refresh)
}

func (s *Service) refresh(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, cluster.BackgroundTimeout)
	defer cancel()
	if began := s.unsaved.Load(); began != 0 && s.save(ctx, began) == nil {
		s.unsaved.CompareAndSwap(began, 0)
	}
	known := s.last.Load()
	last, err := s.readLast(ctx)
	if err == nil {
		// A time that a concurrent call of Service.Record has stored takes precedence.
		s.last.CompareAndSwap(known, last)
	}
	return err
}

func (s *Service) readLast(ctx context.Context) (int64, error) {
	saved, err := s.options.Metadata.Checkpoint(ctx, lastCheckpoint)
	if last, invalid := strconv.ParseInt(string(saved), 10, 64); invalid == nil {
		return last, err
	}
	return 0, err // An unreadable backup time counts as no backup, until the next backup overwrites it.
}
