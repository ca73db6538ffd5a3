package rebalance

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/topology"
)

const (
	assessTimeout = 30 * time.Second
	// reassessAfter is how often a pending migration that does not fit is checked again.
	reassessAfter = 10 * time.Second
)

// shortagePolicy says what happens to a change that does not fit on the disks.
type shortagePolicy int

const (
	refuseShortage shortagePolicy = iota
	// awaitRoom queues the change all the same, because the start of a process must not fail for it.
	awaitRoom
)

// submit is like cluster.Cluster.ChangeTopology, but checks the consequences if decide queues a migration. decide
// assigns that migration to *begun, and submit adds the warnings. A rebuild is never refused.
func (r *Rebalancer) submit(
	ctx context.Context, begun *coord.Migration, policy shortagePolicy,
	decide func(*coord.Topology) (coord.TopologyStep, error),
) error {
	return r.cluster.ChangeTopology(ctx, func(t *coord.Topology) (coord.TopologyStep, error) {
		step, err := decide(t)
		if err != nil || begun.ID == "" || t.Migration(begun.ID) != nil {
			return step, err
		}

		warnings, short := r.assess(ctx, &step.Next, begun.ID, queuedBefore(&step.Next, begun.ID))
		if short != nil {
			if policy == refuseShortage && !topology.Rebuilds(begun) {
				return coord.TopologyStep{}, fmt.Errorf("%w: %w", coord.ErrMigrationConflict, short)
			}
			// A node that joins by itself has no operator who reads the response.
			r.cluster.Report(ctx, "find room for migration "+begun.ID, short)
			warnings = append(warnings, short.reason)
		}
		begun.Warning = strings.Join(warnings, "; ")
		return step, nil
	})
}

// assess returns the consequences of a pending migration that runs after some others. What cannot be found out is
// only a warning: a cluster in trouble must accept changes, and the copy still pauses in time.
func (r *Rebalancer) assess(
	ctx context.Context, t *coord.Topology, id string, earlier []*coord.Migration,
) (warnings []string, short *roomError) {
	limit := assessTimeout
	if deadline, ok := ctx.Deadline(); ok {
		limit = min(limit, time.Until(deadline)/2) // The caller has yet to store the change.
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()

	f, err := r.newForecast(ctx, t, id, earlier)
	if err == nil && !f.surelyFits() {
		err = f.measure(ctx)
	}
	if err != nil {
		return []string{"the consequences were not checked: " + err.Error()}, nil
	}
	return f.warnings(), f.shortage()
}

// postponement is why and when a pending migration was last found not to fit.
type postponement struct {
	short *roomError
	at    time.Time
}

// checkRoom returns a *roomError if a migration that is about to begin does not fit. The data may have grown since the
// request, an earlier migration may have been cancelled, and a node from the configuration was not running then.
func (r *Rebalancer) checkRoom(ctx context.Context, t *coord.Topology, m *coord.Migration) error {
	if topology.Rebuilds(m) {
		return nil
	}
	for id, last := range r.postponed {
		if time.Since(last.at) >= reassessAfter {
			delete(r.postponed, id)
		}
	}
	if last, ok := r.postponed[m.ID]; ok {
		return last.short
	}

	_, short := r.assess(ctx, t, m.ID, nil)
	if short == nil {
		return nil
	}
	r.postponed[m.ID] = postponement{short, time.Now()}
	if err := r.recordPause(ctx, m.ID, short.node); err != nil {
		return err
	}
	return short
}

// queuedBefore returns the unfinished migrations that are expected to run before a pending one, in their order.
func queuedBefore(t *coord.Topology, id string) (earlier []*coord.Migration) {
	if m := t.Current(); m != nil {
		earlier = append(earlier, m)
	}
	for _, m := range topology.Pending(t) {
		if m.ID == id {
			break
		}
		if m.PausedFor == "" { // A migration that waits for room is overtaken.
			earlier = append(earlier, m)
		}
	}
	return earlier
}
