package repair

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/kv"
	"github.com/pairdb/coordinator/coord/internal/protocol"
)

// comparison is one round of anti-entropy, during which the same topology is used.
type comparison struct {
	r        *Repairer
	v        *cluster.View
	keyspace string // keyspace restricts the comparison to one tenant, unless empty.
	progress *coord.RepairProgress
	silent   map[*cluster.Peer]bool // silent contains the replicas that did not respond to every call.
	resumed  time.Time              // resumed is when the last pause ended.
}

func newComparison(r *Repairer, v *cluster.View, progress *coord.RepairProgress) *comparison {
	return &comparison{r: r, v: v, progress: progress, silent: map[*cluster.Peer]bool{}}
}

// compare repairs the ranges of a batch whose replicas have different checksums. It calls report after each.
func (p *comparison) compare(ctx context.Context, batch []cluster.ReplicaRange, report func()) error {
	p.resumed = time.Now()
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

			// Nodes beyond the tenant's replication factor rightly lack its keys, and must not get them.
			replicas := cluster.First(s.Replicas, tenant.ReplicationFactor)
			if keys, equal := cluster.CompareChecksums(responded, replicas, keyspace); !equal {
				p.progress.Differed++
				p.r.differed.Add(1)
				// A silent replica would delay each further call. The range counts as skipped already.
				replicas = slices.DeleteFunc(slices.Clone(replicas), func(replica *cluster.Peer) bool {
					_, ok := responded[replica]
					return !ok
				})
				stale := cluster.ReplicaRange{Span: s.Span, Replicas: replicas}
				if err := p.repairRange(ctx, stale, tenant, keys); err != nil {
					return err
				}
			}
		}

		p.progress.Next = max(s.Last, s.Last+1) // The ring's last token has no successor.
		report()
	}

	return p.pace(ctx, 0)
}

// agree reports whether all replicas of a range respond with the same checksum for a tenant.
func (p *comparison) agree(ctx context.Context, s cluster.ReplicaRange, t *coord.Tenant) bool {
	agreed := false
	for _, responded := range p.v.Checksums(ctx, []cluster.ReplicaRange{s}, t.Keyspace, p.silent) {
		_, equal := cluster.CompareChecksums(responded, s.Replicas, t.Keyspace)
		agreed = equal && len(responded) == len(s.Replicas)
	}
	return agreed
}

// narrow recursively splits a token range whose replicas differ, until the parts can be compared key by key.
func (p *comparison) narrow(ctx context.Context, s cluster.ReplicaRange, t *coord.Tenant, keys int64) error {
	// The nodes read a small range from disk to compute its checksums. Most of a large one is in their hash trees.
	if err := p.pace(ctx, min(keys, splitInto*leafKeys)*assumedRecordBytes); err != nil {
		return err
	}
	if keys <= leafKeys || s.Last-s.First < splitInto {
		if p.agree(ctx, s, t) {
			return nil // The difference was a write in flight.
		}
		return p.reconcile(ctx, s, t, p.scanOf(s, t))
	}

	parts := s.Split(splitInto)
	differing := p.differing(ctx, parts, t)
	if len(differing) == len(parts) && keys <= splitInto*leafKeys {
		// Every key must be listed anyway, and full pages need fewer round trips.
		return p.reconcile(ctx, s, t, p.scanOf(s, t))
	}
	for _, part := range differing {
		if err := p.narrow(ctx, part.ReplicaRange, t, part.keys); err != nil {
			return err
		}
	}
	return nil
}

// difference is a range whose replicas differ, with the highest number of keys that one of them has.
type difference struct {
	cluster.ReplicaRange
	keys int64
}

// differing returns the parts in which a tenant's checksums differ.
func (p *comparison) differing(ctx context.Context, parts []cluster.ReplicaRange, t *coord.Tenant) (all []difference) {
	incomplete := false
	for i, responded := range p.v.Checksums(ctx, parts, t.Keyspace, p.silent) {
		incomplete = incomplete || len(responded) < len(parts[i].Replicas)
		if keys, equal := cluster.CompareChecksums(responded, parts[i].Replicas, t.Keyspace); !equal {
			all = append(all, difference{parts[i], keys})
		}
	}
	if incomplete {
		p.skip() // The stale replica may be the one that has not responded.
	}
	return all
}

// scanOf returns the request for the first page of a tenant's keys in a range.
func (p *comparison) scanOf(s cluster.ReplicaRange, t *coord.Tenant) coord.ScanRequest {
	return coord.ScanRequest{Span: s.Span, Keyspace: t.Keyspace, Limit: cluster.ScanPage}
}

// reconcile runs a scan on all replicas of a range, and repairs the keys whose versions differ.
func (p *comparison) reconcile(
	ctx context.Context, s cluster.ReplicaRange, t *coord.Tenant, req coord.ScanRequest,
) error {
	var read int64
	for {
		// The previous page is paid for only now, because nodes reject versions that were read too long ago.
		if err := p.pace(ctx, read); err != nil {
			return err
		}

		// The offerer notes the replicas' clocks before the scan, by which they judge the age of what was read.
		offerer := cluster.NewOfferer(p.v, s.Replicas)
		responses, failure := cluster.ScanAll(ctx, p.v, s.Replicas, cluster.AtLeast(1), req)
		for _, replica := range cluster.Without(s.Replicas, cluster.Responders(responses)) {
			p.silent[replica] = true
		}
		if len(responses) < len(s.Replicas) {
			p.skip()
		}
		if len(responses) < 2 {
			return ctx.Err()
		}
		if errors.As(failure, new(*coord.StaleRingError)) {
			return failure
		}

		read = cluster.MostRead(responses)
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
			return p.pace(ctx, read)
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
		keys[i] = kv.Key{Tenant: t, Name: stale[i].Key, Token: &stale[i].Token, Transfer: new(protocol.Transfer)}
	}
	bytes, err := p.r.kv.ReadKeys(protocol.ModeRepair, p.v, keys)
	if err != nil {
		return fmt.Errorf("repair keys of tenant %q: %w", t.ID, err)
	}

	// A quorum read can succeed without the stale replica. That replica then counts as silent, or its dirty ranges
	// would be marked as clean.
	var repaired int64
	missed := false
	for i, k := range keys {
		if !k.Transfer.Stale {
			repaired++
		}
		unsure := k.Transfer.Stale || !k.Transfer.Complete || len(k.Transfer.Unheard) > 0
		for _, replica := range replicas {
			if unsure && !slices.Contains(stale[i].Holders, replica) {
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
	return cluster.Spend(ctx, p.r.copies, bytes)
}

// pace lets busy clients go first, and waits as Options.CopyRate requires for bytes that a node reads.
func (p *comparison) pace(ctx context.Context, bytes int64) error {
	p.r.cluster.InFlight.Yield(ctx, time.Since(p.resumed))
	err := cluster.Spend(ctx, p.r.reads, bytes)
	p.resumed = time.Now()
	return err
}

// skip counts a span that could not be compared or repaired completely.
func (p *comparison) skip() {
	p.progress.Skipped++
	p.r.skipped.Add(1)
}
