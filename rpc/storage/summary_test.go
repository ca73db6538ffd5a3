package storage

import (
	"testing"

	"github.com/pairdb/coordinator/backends/pebble"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

func TestSummaryIsCurrentAndBringsAHeartbeat(t *testing.T) {
	s := servePebble(t, pebble.NodeOptions{ID: "storage-1", Dir: t.TempDir(), MinFreeBytes: 1}, Options{})
	for i, id := range []string{"shop", "blog"} {
		topology := coord.Topology{Cluster: "c", Epoch: 1, Version: uint64(i + 1)}
		full := must.Value(coord.Ask(t.Context(), s, coord.Header{}, coord.CatalogRequest{
			TopologyID: topology.ID(), Topology: must.Value(topology.Encode())(t),
			Tenants: []coord.TenantRecord{{ID: id, ReplicationFactor: 1}},
		}))(t)
		before := s.Heartbeat()

		got := must.Value(coord.Ask(t.Context(), s, coord.Header{}, coord.CatalogSummaryRequest{}))(t)
		want := coord.CatalogSummary{UUID: full.UUID, TopologyID: topology.ID(), Checksum: full.Checksum}
		if got != want {
			t.Errorf("got %+v, want %+v", got, want)
		}
		if s.Heartbeat().Clock <= before.Clock {
			t.Error("the summary has brought no heartbeat")
		}
	}

	s.stop(t)
	if _, err := coord.Ask(t.Context(), s, coord.Header{}, coord.CatalogSummaryRequest{}); err == nil {
		t.Error("a closed client has returned a summary")
	}
}
