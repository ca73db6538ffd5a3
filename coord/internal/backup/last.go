package backup

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
)

const (
	// lastCheckpoint names the metadata store's entry with the encoded lastBackup.
	lastCheckpoint = "last-backup"
	// lastInterval is how often a coordinator reads the time of the last backup from the metadata store.
	lastInterval = 15 * time.Second
	// recordTimeout is how long Record waits for the metadata store.
	recordTimeout = 2 * time.Second
	// jobRetiredAfter is how long a continuous job must be overdue before a single backup cancels its interval. Until
	// then, single backups do not hide the failure of the job.
	jobRetiredAfter = 24 * time.Hour
)

// lastBackup is what the cluster knows of its backups. All fields are in seconds, and 0 if unknown.
type lastBackup struct {
	began    int64 // began is the Unix time at which the last backup began.
	interval int64 // interval is that of the continuous job.
	jobBegan int64 // jobBegan is like began, for the backups of the job.
}

// merge combines b with a later report, which may be nil.
func (b lastBackup) merge(report *lastBackup) lastBackup {
	if report == nil {
		return b
	}
	b.began = max(b.began, report.began)
	if report.interval > 0 {
		b.interval = report.interval
		b.jobBegan = max(b.jobBegan, report.jobBegan)
	}
	if b.began > b.jobBegan+b.interval+int64(jobRetiredAfter.Seconds()) {
		return lastBackup{began: b.began}
	}
	return b
}

// encode returns the fields as decimal numbers. Without a job there is only the first.
func (b lastBackup) encode() []byte {
	if b.interval == 0 {
		return fmt.Append(nil, b.began)
	}
	return fmt.Append(nil, b.began, b.interval, b.jobBegan)
}

func (s *Service) known() lastBackup {
	return lastBackup{}.merge(s.last.Load()).merge(s.unsaved.Load())
}

// Last returns when the last recorded backup began, in Unix seconds, or 0 if none is known. Last does no I/O.
// If the metadata store loses recent writes, the result may be too early, but never too late.
func (s *Service) Last() int64 { return s.known().began }

// Interval returns how often the continuous job makes a backup, or 0 if no job is known. Interval does no I/O.
func (s *Service) Interval() time.Duration { return time.Duration(s.known().interval) * time.Second }

// Record notes for all coordinators that a backup, which began age ago, is stored and verified. The interval is that of
// a continuous job, or 0. The recorded time comes from the cluster's clock, so the client's clock does not matter.
// If the metadata store is unavailable, the time stays in memory until Run can save the time.
func (s *Service) Record(ctx context.Context, clusterID string, age, interval time.Duration) error {
	v := s.cluster.View()
	if err := checkCluster(v, clusterID); err != nil {
		return err
	}

	began := s.cluster.Clock.Wall().Add(-age).Unix()
	report := &lastBackup{began: began, interval: int64(interval.Seconds()), jobBegan: began}
	bounded, cancel := context.WithTimeout(ctx, recordTimeout)
	defer cancel()
	err := s.save(bounded, report)
	if errors.Is(err, coord.ErrMetadataUnavailable) {
		unsaved := lastBackup{}.merge(s.unsaved.Load()).merge(report)
		s.unsaved.Store(&unsaved)
		return nil
	}
	return err
}

// save merges a report into the metadata store.
func (s *Service) save(ctx context.Context, report *lastBackup) error {
	last, err := s.readLast(ctx)
	if err != nil {
		return err
	}
	if last.began > s.cluster.Clock.Wall().Unix() {
		// A stored backup time in the future is ignored, or it would hide all later backups.
		last = lastBackup{}
	}
	last = last.merge(report)
	if err := s.options.Metadata.SaveCheckpoint(ctx, lastCheckpoint, last.encode()); err != nil {
		return err
	}
	s.last.Store(&last)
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
	if report := s.unsaved.Load(); report != nil && s.save(ctx, report) == nil {
		s.unsaved.CompareAndSwap(report, nil)
	}
	known := s.last.Load()
	last, err := s.readLast(ctx)
	if err == nil {
		// A time that a concurrent call of Service.Record has stored takes precedence.
		s.last.CompareAndSwap(known, &last)
	}
	return err
}

func (s *Service) readLast(ctx context.Context) (last lastBackup, _ error) {
	saved, err := s.options.Metadata.Checkpoint(ctx, lastCheckpoint)
	// Absent or unreadable numbers stay 0, until the next backup overwrites them.
	_, _ = fmt.Sscan(string(saved), &last.began, &last.interval, &last.jobBegan)
	return last, err
}
