package repair

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"golang.org/x/time/rate"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/kv"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/ring"
)

// comparison is one round of anti-entropy, during which the same topology is used.
type comparison struct {
	r        *Repairer
	v        *cluster.View
	keyspace string // keyspace restricts the comparison to one tenant, unless empty.
	progress *coord.RepairProgress
	silent   map[*cluster.Peer]bool // silent contains the replicas that did not respond to every call.
	throttle *rate.Limiter
}

func newComparison(r *Repairer, v *cluster.View, progress *coord.RepairProgress) *comparison {
	return &comparison{r: r, v: v, progress: progress, silent: map[*cluster.Peer]bool{}}
}

// compare repairs the ranges of a batch whose replicas have different checksums.
func (p *comparison) compare(ctx context.Context, batch []cluster.ReplicaRange) error {
	for i, responded := range p.v.Checksums(ctx, batch, p.keyspace, p.silent) {
		s := &batch[i]
		p.progress.Compared++
		p.r.compared.Add(1)
		if len(responded) < len(s.Replicas) {
			p.skip()
		}
		for _, keyspace := range cluster.KeyspacesOf(responded) {
			tenant, err := p.r.cluster.Tenants.OfKeyspace(ctx, p.v, keyspace)
			if err != nil {
				return err
			}
			if tenant == nil {
				continue // The tenant was deleted, and the keys are being purged.
			}
			replicas := cluster.First(s.Replicas, tenant.ReplicationFactor)
			if keys, equal := cluster.CompareChecksums(responded, replicas, keyspace); !equal {
				p.progress.Differed++
				p.r.differed.Add(1)
				if err := p.narrow(ctx, cluster.ReplicaRange{Span: s.Span, Replicas: replicas},
					tenant, keys); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// narrow recursively splits a token range whose replicas differ, until the parts can be compared key by key.
func (p *comparison) narrow(ctx context.Context, s cluster.ReplicaRange, t *coord.Tenant, keys int64) error {
	if keys <= leafKeys || s.Last-s.First < splitInto {
		// The checksums are compared again, because the difference may have been a write in flight.
		for _, responded := range p.v.Checksums(ctx, []cluster.ReplicaRange{s}, t.Keyspace, p.silent) {
			if _, equal := cluster.CompareChecksums(responded, s.Replicas, t.Keyspace); equal &&
				len(responded) == len(s.Replicas) {
				return nil
			}
		}
		return p.reconcile(ctx, s, t)
	}
	parts := make([]cluster.ReplicaRange, 0, splitInto)
	step := (s.Last-s.First)/splitInto + 1
	for at := s.First; ; at += step {
		last := min(at+step-1, s.Last)
		if last < at { // The end of this part has overflowed past the highest token.
			last = s.Last
		}
		parts = append(parts, cluster.ReplicaRange{Span: ring.Span{First: at, Last: last}, Replicas: s.Replicas})
		if last == s.Last {
			break
		}
	}
	differing := map[int]int64{} // differing has the number of keys of each part that differs.
	for i, responded := range p.v.Checksums(ctx, parts, t.Keyspace, p.silent) {
		if keys, equal := cluster.CompareChecksums(responded, s.Replicas, t.Keyspace); !equal {
			differing[i] = keys
		}
	}
	if len(differing) == len(parts) && keys <= splitInto*leafKeys {
		return p.reconcile(ctx, s, t) // Every key must be listed anyway, and full pages need fewer round trips.
	}
	for _, i := range slices.Sorted(maps.Keys(differing)) {
		if err := p.narrow(ctx, parts[i], t, differing[i]); err != nil {
			return err
		}
	}
	return nil
}

// reconcile lists a tenant's keys in a span on all replicas, and repairs the keys whose versions differ.
func (p *comparison) reconcile(ctx context.Context, s cluster.ReplicaRange, t *coord.Tenant) error {
	req := coord.ScanRequest{Epoch: p.v.Topology.Epoch, Span: s.Span, Keyspace: t.Keyspace, Limit: cluster.ScanPage}
	for {
		offerer := cluster.NewOfferer(p.v, s.Replicas)
		responses, failure := cluster.ScanAll(ctx, s.Replicas, cluster.AtLeast(1), req)
		for _, replica := range cluster.Without(s.Replicas, cluster.Responders(responses)) {
			p.silent[replica] = true
		}
		if len(responses) < 2 {
			p.skip()
			return ctx.Err()
		}
		if errors.As(failure, new(*coord.StaleRingError)) {
			return failure
		}
		found, next := cluster.MergeScans(responses)
		stale := slices.DeleteFunc(found, func(k cluster.FoundKey) bool { return len(k.Holders) == len(responses) })
		if len(stale) > repairWindow && req.ValueBytes == 0 {
			req.ValueBytes = cluster.ScanValueBytes // Listing the page again with values is cheaper than so many reads.
			continue
		}
		stale, err := p.copyCommitted(ctx, offerer, s.Replicas, t, stale)
		if err != nil {
			return err
		}
		for window := range slices.Chunk(stale, repairWindow) {
			if err := p.repairKeys(ctx, s.Replicas, t, window); err != nil {
				return err
			}
		}
		req.After = next
		if req.After == nil {
			return nil
		}
	}
}

// copyCommitted writes the listed values that a majority holds to the other replicas, and returns the remaining keys.
func (p *comparison) copyCommitted(
	ctx context.Context, offerer cluster.Offerer, replicas []*cluster.Peer, t *coord.Tenant, stale []cluster.FoundKey,
) (rest []cluster.FoundKey, err error) {
	offers := make([]cluster.Offer, len(stale))
	for i, k := range stale {
		if k.Valued && k.Committed(p.v, t) {
			offers[i] = k.RepairOffer(replicas)
		}
	}
	offerer.Send(offers, protocol.MaintenanceStragglerWait)
	var bytes int64
	for i, k := range stale {
		if offers[i].Accepted {
			bytes += int64(len(k.Value))
		} else {
			rest = append(rest, k)
		}
	}
	return rest, p.count(ctx, int64(len(stale)-len(rest)), bytes)
}

// repairKeys writes the newest version of each stale key to the replicas that lack the version.
func (p *comparison) repairKeys(
	ctx context.Context, replicas []*cluster.Peer, t *coord.Tenant, stale []cluster.FoundKey,
) error {
	keys := make([]kv.Key, len(stale))
	for i := range stale {
		keys[i] = kv.Key{Tenant: t, Name: stale[i].Key, Transfer: new(protocol.Transfer)}
	}
	bytes, err := p.r.kv.ReadKeys(protocol.ModeRepair, p.v, keys)
	if err != nil {
		return fmt.Errorf("repair keys of tenant %q: %w", t.ID, err)
	}
	var repaired int64
	missed := false
	for i, k := range keys {
		if !k.Transfer.Stale {
			repaired++
		}
		for _, replica := range replicas {
			if (k.Transfer.Stale || !k.Transfer.Complete) && !slices.Contains(stale[i].Holders, replica) {
				p.silent[replica] = true
				missed = true
			}
		}
	}
	if missed {
		p.skip()
	}
	return p.count(ctx, repaired, bytes)
}

// count records repairs, and waits as Options.CopyRate requires.
func (p *comparison) count(ctx context.Context, repaired, bytes int64) error {
	p.progress.Keys += repaired
	p.progress.Bytes += bytes
	p.r.repaired.Add(repaired)
	return cluster.Spend(ctx, p.throttle, bytes)
}

// skip counts a span that could not be compared or repaired completely.
func (p *comparison) skip() {
	p.progress.Skipped++
	p.r.skipped.Add(1)
}
