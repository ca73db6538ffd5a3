package repair

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"time"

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

func (r summed) Ask(ctx context.Context, h coord.Header, req coord.NodeRequest) (any, error) {
	switch req := req.(type) {
	case coord.ChecksumRequest:
		return []coord.SpanChecksums{{{Keyspace: req.Keyspace, Keys: 1, Checksum: r.sum}}}, r.silent
	case coord.ScanRequest:
		r.listed.Add(1)
		return coord.ScanPage{}, nil
	}
	return r.Replica.Ask(ctx, h, req)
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

// crowded is a replica with a long journal. Its checksum differs until a scan has asked for the latest change.
type crowded struct {
	summed
	journal  []coord.JournalEntry // journal has the latest change last.
	repaired *atomic.Bool
	parts    *atomic.Int64 // parts counts the requests for checksums of less than the whole range.
}

func (r crowded) Ask(ctx context.Context, h coord.Header, req coord.NodeRequest) (any, error) {
	switch req := req.(type) {
	case coord.ChecksumRequest:
		if req.Spans[0] != ring.Everything() {
			r.parts.Add(1)
		}
		if r.repaired.Load() {
			r.sum = 0
		}
	case coord.JournalRequest:
		var entries []coord.JournalEntry
		for _, e := range r.journal {
			if req.Span.Contains(e.Token) && len(entries) < req.Limit {
				entries = append(entries, e)
			}
		}
		return entries, nil
	case coord.ScanRequest:
		if len(r.journal) > 0 && slices.Contains(req.Tokens, r.journal[len(r.journal)-1].Token) {
			r.repaired.Store(true)
		}
		return coord.ScanPage{}, nil
	}
	return r.summed.Ask(ctx, h, req)
}

// A node has the checksum of a range in memory, but may have to read the records for that of a part.
func TestLongJournalNeedsNoChecksumsOfParts(t *testing.T) {
	restarted := crowded{repaired: new(atomic.Bool), parts: new(atomic.Int64)}
	peer := restarted
	peer.sum = 7
	const changes = 1 << 14
	for i := range changes {
		change := coord.JournalEntry{Token: ring.Token(i) << 50, Age: time.Duration(changes - i)}
		peer.journal = append(peer.journal, change)
	}

	r := New(new(cluster.Cluster), nil, Options{CopyRate: 1 << 30})
	p := newComparison(r, &cluster.View{}, &coord.RepairProgress{})
	s := cluster.ReplicaRange{Span: ring.Everything(), Replicas: []*cluster.Peer{{Replica: peer}, {Replica: restarted}}}
	err := p.repairRange(t.Context(), s, &coord.Tenant{Keyspace: "space"}, changes)
	if err != nil || !peer.repaired.Load() || peer.parts.Load() != 0 {
		t.Errorf("repaired %t after %d checksums of parts; error %v", peer.repaired.Load(), peer.parts.Load(), err)
	}
}
