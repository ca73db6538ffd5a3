package rebalance

import (
	"context"
	"maps"
	"slices"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
)

// A span whose replicas differ is copied again if it has up to catchUpKeys keys, and otherwise split into catchUpParts.
const catchUpKeys, catchUpParts = 512, 16

// catchUp copies those parts of some spans again in which the current replicas may have a version that the future ones
// lack. A request for checksums is a fence, as a scan is.
func (cp *streaming) catchUp(ctx context.Context, moves []rangeMove) error {
	ranges := make([]cluster.ReplicaRange, len(moves))
	for i := range moves {
		ranges[i] = cluster.ReplicaRange{Span: moves[i].Span, Replicas: moves[i].asked()}
	}

	for i, responded := range cp.v.Checksums(ctx, ranges, cp.keyspace, nil) {
		if cp.isSuperseded() {
			return errSuperseded
		}
		s := &moves[i]
		keys, agreed, err := cp.compare(ctx, s, responded)
		switch {
		case err != nil:
		case s.fenced(cluster.Among(slices.Collect(maps.Keys(responded)))) != nil:
			err = cp.copySpan(ctx, s) // A scan waits for slow nodes, and names those that have failed.
		case agreed:
		case keys <= catchUpKeys || s.Last-s.First < catchUpParts:
			err = cp.copySpan(ctx, s)
		default:
			err = cp.catchUp(ctx, s.split(ranges[i].Split(catchUpParts)))
		}
		if err != nil {
			return err
		}
	}
	return ctx.Err()
}

// compare counts the keys of a span, and reports whether a joint quorum has the same versions of each tenant.
func (cp *streaming) compare(
	ctx context.Context, s *rangeMove, responded map[*cluster.Peer]coord.SpanChecksums,
) (keys int64, agreed bool, _ error) {
	agreed = true
	for _, keyspace := range cluster.KeyspacesOf(responded) {
		most, _ := cluster.CompareChecksums(responded, s.old, keyspace)
		keys += most
		tenant, err := cp.r.cluster.Tenants.OfKeyspace(ctx, cp.v, keyspace)
		if err != nil {
			return 0, false, err
		}
		if tenant == nil {
			continue
		}

		var where cluster.Placement
		cp.v.Place(&where, keyspace, s.First, tenant.ReplicationFactor)
		agreed = agreed && (where.PendingCount == 0 || quorumAgrees(&where, responded, keyspace))
	}
	return keys, agreed, nil
}

// quorumAgrees reports whether a quorum of some replicas has responded with one checksum for a keyspace.
func quorumAgrees(where *cluster.Placement, responded map[*cluster.Peer]coord.SpanChecksums, keyspace string) bool {
	for _, candidate := range responded {
		want := cluster.ChecksumOf(candidate, keyspace)
		hasIt := func(p *cluster.Peer) bool {
			own, ok := responded[p]
			return ok && cluster.ChecksumOf(own, keyspace) == want
		}
		if where.IsQuorum(hasIt) {
			return true
		}
	}
	return false
}

// split returns the move of each part of the span.
func (s *rangeMove) split(parts []cluster.ReplicaRange) []rangeMove {
	moves := slices.Repeat([]rangeMove{*s}, len(parts))
	for i := range moves {
		moves[i].Span = parts[i].Span
	}
	return moves
}

func (cp *streaming) copySpan(ctx context.Context, s *rangeMove) (err error) {
	var after *coord.Position
	for more := true; more; more = after != nil {
		if after, err = cp.pageWithRoom(ctx, s, after); err != nil {
			return err
		}
	}
	return nil
}
