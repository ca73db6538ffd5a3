package conformance

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
)

func running(id string, incarnation uint64) coord.RunningCoordinator {
	return coord.RunningCoordinator{
		Writer: coord.Writer{ID: id, Incarnation: incarnation}, Version: "v1.2.3",
		StartedAt:   time.Unix(1_700_000_000, 0).UTC(),
		GRPCAddress: id + ":50051", OpsAddress: id + ":9090", Supports: coord.ClusterVersions{Oldest: 1, Newest: 2},
	}
}

func announce(ctx context.Context, t *testing.T, h coord.Metadata, c coord.RunningCoordinator, ttl time.Duration) {
	t.Helper()
	if err := h.Announce(ctx, c, ttl); err != nil {
		t.Fatalf("announce %+v: %v", c, err)
	}
}

func wantCoordinators(t *testing.T, m *metadataTest, what string, h coord.Metadata, want ...coord.RunningCoordinator) {
	t.Helper()
	if got, err := h.Coordinators(m.ctx); err != nil || !slices.Equal(got, want) {
		t.Errorf("coordinators %s: %+v, %v; want %+v", what, got, err, want)
	}
}

func announceCoordinators(t *testing.T, m *metadataTest) {
	a := m.open(t)
	b := m.open(t)
	wantCoordinators(t, m, "of a new store", a)
	first := running("c1", 1)
	second := running("c2", 7)
	announce(m.ctx, t, b, second, time.Hour)
	announce(m.ctx, t, a, first, time.Hour)
	wantCoordinators(t, m, "of two handles", a, first, second)

	restarted := running("c1", 2)
	restarted.Version = "v1.3.0"
	restarted.Supports = coord.ClusterVersions{Oldest: 2, Newest: 3}
	announce(m.ctx, t, b, restarted, time.Hour)
	announce(m.ctx, t, a, first, time.Hour)
	announce(m.ctx, t, a, first, 0)
	wantCoordinators(t, m, "after a restart, whatever the earlier incarnation still does", a, restarted, second)

	announce(m.ctx, t, b, second, 0)
	wantCoordinators(t, m, "after one has stopped", a, restarted)
}

func deadCoordinator(t *testing.T, m *metadataTest) {
	a := m.open(t)
	b := m.open(t)
	dying := running("c1", 1)
	alive := running("c2", 1)
	announce(m.ctx, t, a, alive, time.Hour)
	announce(m.ctx, t, a, dying, 300*time.Millisecond)
	for {
		got, err := b.Coordinators(m.ctx)
		if err != nil {
			t.Fatalf("one that has died is still listed: %v", err)
		}
		if slices.Equal(got, []coord.RunningCoordinator{alive}) {
			return
		}
		time.Sleep(5 * time.Millisecond)
	}
}
