package repair

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/ring"
)

const (
	// minStep is the least number of suspects that are compared between two comparisons of checksums.
	minStep = 4
	// The journals of a span may name spareLookups keys in vain, and one more for each keysPerSpareLookup keys.
	spareLookups       = 16
	keysPerSpareLookup = 256
	// maxSuspects limits the memory for one range.
	maxSuspects = 256 << 10
	// A range with more than bisectKeys keys in partitions is halved before its journals are fetched.
	bisectKeys = 4 << 10
)

// repairRange repairs a tenant's range whose checksums differ, and which has the given number of keys.
// It tries the keys that the replicas' journals suggest, and narrows the range if the checksums still differ then.
func (p *comparison) repairRange(ctx context.Context, s cluster.ReplicaRange, t *coord.Tenant, keys int64) error {
	if keys <= 2*minStep || s.Last-s.First < splitInto {
		return p.narrow(ctx, s, t, keys) // The journals could save next to nothing.
	}
	if t.PartitionBy != ring.ByKey && keys > bisectKeys {
		return p.bisect(ctx, s, t)
	}
	if p.agree(ctx, s, t) {
		return nil // The difference was a write in flight.
	}

	suspects, _ := p.findSuspects(ctx, s, t) // Without journals there are no suspects, and narrow deals with failures.
	agreed, err := p.repairSuspects(ctx, s, t, suspects, spareLookups+keys/keysPerSpareLookup)
	if err != nil || agreed {
		return err
	}
	return p.narrow(ctx, s, t, keys)
}

// bisect repairs those halves of a range whose checksums differ.
//
// A busy partition always has a write in flight, so its checksums never agree, and its journals are as long as the
// nodes' memory allows. Each half has half of the writes, and the nodes have its checksum in their hash trees.
func (p *comparison) bisect(ctx context.Context, s cluster.ReplicaRange, t *coord.Tenant) error {
	if err := p.pace(ctx, 0); err != nil {
		return err
	}
	for _, half := range p.differing(ctx, s.Split(2), t) {
		if err := p.repairRange(ctx, half.ReplicaRange, t, half.keys); err != nil {
			return err
		}
	}
	return nil
}

// findSuspects returns the latest changes in a range on which the replicas' journals disagree, the latest first.
// It returns nil and false unless all replicas supply their journals.
func (p *comparison) findSuspects(
	ctx context.Context, s cluster.ReplicaRange, t *coord.Tenant,
) (suspects []coord.JournalEntry, ok bool) {
	req := coord.JournalRequest{Span: s.Span, Keyspace: t.Keyspace, Limit: coord.MaxScanPage}
	journals, errs := cluster.AskInBackground(ctx, s.Replicas, cluster.AtLeast(1),
		func(ctx context.Context, replica *cluster.Peer) ([]coord.JournalEntry, error) {
			return cluster.Ask(ctx, p.v, replica, req)
		})
	if errors.Join(errs...) != nil {
		return nil, false
	}

	truncated := func(journal []coord.JournalEntry) bool { return len(journal) == req.Limit }
	if !slices.ContainsFunc(journals, truncated) {
		return latestFirst(suspectsOf(journals)), true
	}
	if s.Last-s.First < splitInto {
		return nil, false // No real journal has so many entries for so few tokens.
	}

	// Only the journals are fetched in parts. For the checksum of a part, the nodes might have to read all its records.
	for _, part := range s.Split(splitInto) {
		more, ok := p.findSuspects(ctx, part, t)
		if !ok || p.pace(ctx, 0) != nil {
			return nil, false
		}
		suspects = latestFirst(append(suspects, more...))
	}
	return suspects, true
}

// latestFirst sorts suspects by age, and keeps at most maxSuspects.
func latestFirst(suspects []coord.JournalEntry) []coord.JournalEntry {
	slices.SortFunc(suspects, func(a, b coord.JournalEntry) int {
		return cmp.Or(cmp.Compare(a.Age, b.Age), cmp.Compare(a.Token, b.Token))
	})
	return suspects[:min(len(suspects), maxSuspects)]
}

// suspectsOf returns the latest change of each token for which not all journals have the same version.
func suspectsOf(journals [][]coord.JournalEntry) []coord.JournalEntry {
	latest := map[ring.Token]coord.JournalEntry{}
	matches := map[ring.Token]int{}
	for _, journal := range journals {
		for _, e := range journal {
			first, seen := latest[e.Token]
			if !seen {
				first = e
			}
			if e.Checksum == first.Checksum {
				matches[e.Token]++
			}
			first.Age = min(first.Age, e.Age)
			latest[e.Token] = first
		}
	}

	maps.DeleteFunc(latest, func(at ring.Token, _ coord.JournalEntry) bool { return matches[at] == len(journals) })
	return slices.Collect(maps.Values(latest))
}

// repairSuspects repairs the keys at some tokens in growing steps, and reports whether the range's checksums agree.
// A node that has restarted has an empty journal, so the suspects go on with many keys that it has never missed.
// Therefore the search ends as soon as the checksums agree, or if the useless lookups exceed the repairs by spare.
func (p *comparison) repairSuspects(
	ctx context.Context, s cluster.ReplicaRange, t *coord.Tenant, suspects []coord.JournalEntry, spare int64,
) (agreed bool, err error) {
	before := *p.progress
	req := p.scanOf(s, t)
	req.ValueBytes = cluster.ScanValueBytes

	for done := 0; done < len(suspects); {
		step := min(max(done/3, minStep), cluster.ScanPage, len(suspects)-done)
		req.Tokens = nil // A slow replica may still be reading the previous ones.
		for _, suspect := range suspects[done : done+step] {
			req.Tokens = append(req.Tokens, suspect.Token)
		}
		slices.Sort(req.Tokens)
		done += step

		if err := p.reconcile(ctx, s, t, req); err != nil {
			return false, err
		}
		if p.agree(ctx, s, t) {
			return true, nil
		}

		repaired := p.progress.Keys - before.Keys
		useless := int64(done) - repaired
		if useless > repaired+spare || p.progress.Skipped > before.Skipped {
			break
		}
	}
	return false, nil
}
