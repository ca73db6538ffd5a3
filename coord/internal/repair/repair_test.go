package repair

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/ring"
)

// summed is a replica that always returns the same checksum, and counts scans.
type summed struct {
	coord.Replica
	sum    uint64
	silent error
	listed *atomic.Int64
}

func (summed) Unavailable() error { return nil }

func (summed) Heartbeat() coord.Heartbeat { return coord.Heartbeat{} }

func (r summed) Checksums(_ context.Context, req coord.ChecksumRequest) ([]coord.SpanChecksums, error) {
	return []coord.SpanChecksums{{{Keyspace: req.Keyspace, Keys: 1, Checksum: r.sum}}}, r.silent
}

func (r summed) Scan(context.Context, coord.ScanRequest) (coord.ScanPage, error) {
	r.listed.Add(1)
	return coord.ScanPage{}, nil
}

// Replicas that receive the same writes differ for a moment. Their keys are
// listed only if they still differ a moment later.
func TestOnlyWhatStaysDifferentIsListed(t *testing.T) {
	for name, c := range map[string]struct {
		replicas []summed
		listed   int64
	}{
		"equal by now":         {[]summed{{sum: 7}, {sum: 7}, {sum: 7}}, 0},
		"still different":      {[]summed{{sum: 7}, {sum: 7}, {sum: 8}}, 3},
		"one does not respond": {[]summed{{sum: 7}, {sum: 7}, {silent: errors.New("timeout")}}, 3},
	} {
		var listed atomic.Int64
		span := cluster.ReplicaRange{Span: ring.Everything()}
		for _, r := range c.replicas {
			r.listed = &listed
			span.Replicas = append(span.Replicas, &cluster.Peer{Replica: r})
		}
		r := New(new(cluster.Cluster), nil, Options{CopyRate: 1 << 30})
		p := newComparison(r, &cluster.View{}, &coord.RepairProgress{})
		err := p.narrow(t.Context(), span, &coord.Tenant{Keyspace: "space"}, 1)
		if err != nil || listed.Load() != c.listed {
			t.Errorf("%s: %d replicas were listed, want %d; error %v", name, listed.Load(), c.listed, err)
		}
	}
}
