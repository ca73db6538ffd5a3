package rebalance

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/topology"
)

// checkpointName returns the name under which the progress of a migration is stored.
func checkpointName(m *coord.Migration) string {
	if m.Attempt != 0 {
		return fmt.Sprintf("migration/%s/%d/%d", m.ID, m.Joint, m.Attempt)
	}
	return fmt.Sprintf("migration/%s/%d", m.ID, m.Joint)
}

// loadProgress reads a migration's progress from the metadata store. The entry's name contains the epoch, so that the
// progress of one topology change is never applied to another change.
func (r *Rebalancer) loadProgress(ctx context.Context, m *coord.Migration) (p coord.MigrationProgress, err error) {
	saved, err := r.options.Checkpoints.Checkpoint(ctx, checkpointName(m))
	if err != nil || saved == nil {
		return p, err
	}
	if err := json.Unmarshal(saved, &p); err != nil {
		return coord.MigrationProgress{}, fmt.Errorf("read checkpoint of migration %s: %w: %w",
			m.ID, coord.ErrCorrupt, err)
	}
	return p, nil
}

func (r *Rebalancer) saveProgress(ctx context.Context, m *coord.Migration, p *coord.MigrationProgress) error {
	saved, err := json.Marshal(p)
	if err != nil {
		return fmt.Errorf("save checkpoint of migration %s: %w", m.ID, err)
	}
	ctx, cancel := context.WithTimeout(ctx, cluster.BackgroundTimeout)
	defer cancel()
	return r.options.Checkpoints.SaveCheckpoint(ctx, checkpointName(m), saved)
}

// partDone estimates which fraction of a copy is done. The fraction of the moving tokens serves only if the number of
// keys is unknown, because one partition can have most of the keys.
func partDone(p *coord.MigrationProgress, ofTokens float64) float64 {
	const almostDone = 0.99 // Keys may have been added since they were counted.
	if p.Total == 0 || ofTokens >= 1 {
		return ofTokens
	}
	return min(float64(p.Keys)/float64(p.Total), almostDone)
}

// countedKeys returns how many keys count as progress. The total comes from checksums, which leave out stamped keys.
func countedKeys(found []cluster.FoundKey) (keys int64) {
	for i := range found {
		if !coord.IsStampedKey(found[i].Key) {
			keys++
		}
	}
	return keys
}

// CancelMigration cancels a migration. The error is ErrMigrationNotFound for an unknown id, and
// ErrMigrationConflict if the migration has ended or cannot be cancelled.
func (r *Rebalancer) CancelMigration(ctx context.Context, id string) error {
	err := r.cluster.ChangeTopology(ctx, func(t *coord.Topology) (step coord.TopologyStep, err error) {
		step.Next, err = topology.Cancel(t, id, r.now())
		return step, err
	})
	if err != nil {
		return err
	}
	r.notify()
	return nil
}

// RunningMigration returns the migration in progress, if there is any. The progress is filled in only on the
// coordinator that holds the maintenance lease.
func (r *Rebalancer) RunningMigration() (m coord.MigrationState, ok bool) {
	v := r.cluster.View()
	if v.Migration == nil {
		return coord.MigrationState{}, false
	}
	m.Migration = *v.Migration
	if p := r.copied.Load(); p != nil && p.id == m.ID {
		m.MigrationProgress = p.MigrationProgress
	}
	m.Total = max(m.Total, m.Keys)
	r.explainWait(&m)
	return m, true
}

// Losses returns the recent replacements of disks by which tenants have lost keys, without I/O.
func (r *Rebalancer) Losses() []coord.Loss {
	return topology.Losses(&r.cluster.View().Topology, r.cluster.Catalog().KnownTenants, r.now())
}

// Migration returns a migration with its progress, or ErrMigrationNotFound.
func (r *Rebalancer) Migration(ctx context.Context, id string) (coord.MigrationState, error) {
	t, err := r.metadata.Topology(ctx)
	if err != nil {
		return coord.MigrationState{}, err
	}
	m := t.Migration(id)
	if m == nil {
		return coord.MigrationState{}, fmt.Errorf("%w: %q", coord.ErrMigrationNotFound, id)
	}
	return r.stateOf(ctx, m)
}

// Migrations lists the pending, running and most recently ended migrations, oldest first.
func (r *Rebalancer) Migrations(ctx context.Context) ([]coord.MigrationState, error) {
	t, err := r.metadata.Topology(ctx)
	if err != nil {
		return nil, err
	}
	states := make([]coord.MigrationState, len(t.Migrations))
	for i := range t.Migrations {
		if states[i], err = r.stateOf(ctx, &t.Migrations[i]); err != nil {
			return nil, err
		}
	}
	return states, nil
}

func (r *Rebalancer) stateOf(ctx context.Context, m *coord.Migration) (coord.MigrationState, error) {
	p, err := r.loadProgress(ctx, m)
	if err != nil {
		return coord.MigrationState{}, err
	}
	s := coord.MigrationState{Migration: *m, MigrationProgress: p, Ends: m.EndedAt}
	s.Total = max(s.Total, s.Keys)
	if m.EndedAt.IsZero() {
		r.explainWait(&s)
	}
	switch m.Status {
	case coord.MigrationCompleted:
		s.Part = 1
		s.Total = s.Keys
	case coord.MigrationInProgress:
		if elapsed := r.now().Sub(m.StartedAt); s.Part > 0 && elapsed > 0 && s.PausedFor == "" {
			s.Ends = m.StartedAt.Add(time.Duration(float64(elapsed) / s.Part))
		}
	}
	return s, nil
}
